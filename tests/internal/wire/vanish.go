package wire

import (
	"net"
	"sync/atomic"
)

// host stands for the machine to which a wire's connections lead.
type host struct {
	gone    atomic.Bool
	servers []net.Conn // guarded by Wire.mu
}

// Vanish is a silent failover. The open connections never answer again, and the server ends their sessions. New connections work.
func (w *Wire) Vanish() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.host.gone.Store(true)

	for _, conn := range w.host.servers {
		conn.Close()
	}

	w.host = new(host)
}

// VanishAfter calls Vanish right after the next transfer that contains a text, which must be in lower case.
func (w *Wire) VanishAfter(text string) {
	w.lastWords.Store(new([]byte(text)))
}
