package wire

import "net"

// Dialer always connects to its own address. A Kafka client needs it to stay on a wire, because brokers announce their addresses.
type Dialer string

// Dial implements the dialer of golang.org/x/net/proxy.
func (d Dialer) Dial(network, _ string) (net.Conn, error) { return net.Dial(network, string(d)) }
