package kafka

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// minHandshakeTimeout keeps a short Net.DialTimeout from failing a busy broker.
const minHandshakeTimeout = 10 * time.Second

// handshakeGuard keeps a client from waiting for a frozen broker again and again.
//
// A frozen broker accepts connections and never answers. sarama waits for Net.ReadTimeout three times on each new
// connection, and opens a new connection for each retry, which adds up to minutes. That timeout cannot be short,
// because joining a group takes as long as the slowest member. But a healthy broker answers the first request of a
// connection at once. So the guard closes a connection without a first answer, and then fails dials to that broker for
// the length of another timeout.
type handshakeGuard struct {
	dial    func(network, addr string) (net.Conn, error)
	timeout time.Duration

	silentUntil sync.Map // a time.Time by address
}

func (g *handshakeGuard) Dial(network, addr string) (net.Conn, error) {
	if until, ok := g.silentUntil.Load(addr); ok && time.Now().Before(until.(time.Time)) {
		return nil, fmt.Errorf("broker %s did not answer within %s", addr, g.timeout)
	}

	conn, err := g.dial(network, addr)
	if err != nil {
		if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() { // the host has vanished
			g.markSilent(addr)
		}

		return nil, err
	}

	deadline := time.AfterFunc(g.timeout, func() {
		g.markSilent(addr)
		_ = conn.Close()
	})

	return &guardedConn{Conn: conn, deadline: deadline}, nil
}

func (g *handshakeGuard) markSilent(addr string) {
	g.silentUntil.Store(addr, time.Now().Add(g.timeout))
}

// guardedConn stops its deadline at the first answer.
type guardedConn struct {
	net.Conn
	deadline *time.Timer
	answered sync.Once
}

func (c *guardedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.answered.Do(func() { c.deadline.Stop() })
	}

	return n, err
}

func (c *guardedConn) Close() error {
	c.deadline.Stop()

	return c.Conn.Close()
}
