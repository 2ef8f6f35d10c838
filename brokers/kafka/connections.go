package kafka

import (
	"net"
	"sync"
	"sync/atomic"

	"github.com/IBM/sarama"
)

// closingClient is a client whose Close ends all its connections. sarama's own client loses track of a connection, and of
// its goroutine, in two ways:
//
//   - After a failed request it forgets the broker, even if another goroutine has just connected to that broker again.
//   - A request that is being retried during Close connects to a seed broker afterwards.
type closingClient struct {
	sarama.Client

	dialer *closingDialer
	seen   sync.Map // every *sarama.Broker that the client has had
}

func newClient(addrs []string, config *sarama.Config) (sarama.Client, error) {
	dialer := &closingDialer{dial: (&net.Dialer{
		Timeout: config.Net.DialTimeout, KeepAlive: config.Net.KeepAlive, LocalAddr: config.Net.LocalAddr,
	}).Dial}
	if config.Net.Proxy.Enable {
		dialer.dial = config.Net.Proxy.Dialer.Dial
	}

	if config.ApiVersionsRequest { // otherwise the first request may be a long one
		dialer.dial = (&handshakeGuard{dial: dialer.dial, timeout: max(config.Net.DialTimeout, minHandshakeTimeout)}).Dial
	}

	own := *config
	own.Net.Proxy.Enable, own.Net.Proxy.Dialer = true, dialer

	client, err := sarama.NewClient(addrs, &own)
	if err != nil {
		return nil, err
	}

	c := &closingClient{Client: client, dialer: dialer}
	c.remember(c.Brokers()...)

	return c, nil
}

func (c *closingClient) remember(brokers ...*sarama.Broker) {
	for _, broker := range brokers {
		if broker != nil {
			c.seen.LoadOrStore(broker, nil)
		}
	}
}

func (c *closingClient) RefreshMetadata(topics ...string) error {
	defer func() { c.remember(c.Brokers()...) }()

	return c.Client.RefreshMetadata(topics...)
}

func (c *closingClient) RefreshCoordinator(group string) error {
	defer func() { c.remember(c.Brokers()...) }()

	return c.Client.RefreshCoordinator(group)
}

func (c *closingClient) Coordinator(group string) (*sarama.Broker, error) {
	broker, err := c.Client.Coordinator(group)
	c.remember(broker)

	return broker, err
}

func (c *closingClient) Leader(topic string, partition int32) (*sarama.Broker, error) {
	broker, _, err := c.LeaderAndEpoch(topic, partition)

	return broker, err
}

func (c *closingClient) LeaderAndEpoch(topic string, partition int32) (*sarama.Broker, int32, error) {
	broker, epoch, err := c.Client.LeaderAndEpoch(topic, partition)
	c.remember(broker)

	return broker, epoch, err
}

func (c *closingClient) Close() error {
	c.dialer.closed.Store(true)
	err := c.Client.Close()

	for broker := range c.seen.Range {
		// In the background, as in sarama: closing waits for a running attempt to connect. It fails if there is no connection.
		go func() { _ = broker.(*sarama.Broker).Close() }()
	}

	return err
}

// closingDialer refuses to connect once its client is closed.
type closingDialer struct {
	dial   func(network, addr string) (net.Conn, error)
	closed atomic.Bool
}

func (d *closingDialer) Dial(network, addr string) (net.Conn, error) {
	if d.closed.Load() {
		return nil, sarama.ErrClosedClient
	}

	return d.dial(network, addr)
}
