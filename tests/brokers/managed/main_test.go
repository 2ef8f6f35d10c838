// Package managed_test runs the RabbitMQ and Kafka presets on brokers that somebody else manages: resources exist
// beforehand or are deleted under a running service, users have few permissions, and connections fail.
package managed_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestMain(m *testing.M) {
	running.SetParallel(16)
	leaks.Verify(m, leaks.OfBrokerClients()...)
}

// log shows each entry as a line with its level, message, error and fields, including the fields' keys.
type log struct{ fixture.Log }

func newLog(t *testing.T) *log {
	t.Helper()

	l := &log{fixture.NewLog()}

	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log:\n%s", strings.Join(l.matching(), "\n"))
		}
	})

	return l
}

// matching returns the lines that contain all words.
func (l *log) matching(words ...string) []string {
	var lines []string

	for _, entry := range l.Errors() {
		lines = append(lines, fmt.Sprint("ERROR ", entry.Msg, " ", entry.Err, " ", entry.Fields))
	}

	for _, entry := range l.Captured()[watermill.InfoLogLevel] {
		lines = append(lines, fmt.Sprint("INFO ", entry.Msg, " ", entry.Fields))
	}

	return slices.DeleteFunc(lines, func(line string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(line, word) })
	})
}

func (l *log) await(t *testing.T, words ...string) {
	t.Helper()
	require.Eventually(t, fmt.Sprintf("a log line with %q", words), func() bool { return len(l.matching(words...)) > 0 })
}

func (l *log) requireNoErrors(t *testing.T) {
	t.Helper()
	require.Equal(t, "logged errors", len(l.matching("ERROR")), 0)
}

// network is a dialer whose connections a test can cut.
type network struct {
	mu    sync.Mutex
	down  bool
	conns []net.Conn
}

func (n *network) Dial(kind, addr string) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.down {
		return nil, errors.New("the network is down")
	}

	conn, err := net.Dial(kind, addr)
	if err == nil {
		n.conns = append(n.conns, conn)
	}

	return conn, err
}

func (n *network) setDown(down bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	for _, conn := range n.conns {
		conn.Close()
	}

	n.down, n.conns = down, nil
}

// frozenAddr returns an address at which the kernel accepts connections that nobody answers.
func frozenAddr(t *testing.T) string {
	t.Helper()

	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	require.OK(t, err)
	t.Cleanup(func() { listener.Close() })

	return listener.Addr().String()
}

// requireReadyFollowsTheBroker takes a new subscriber, which dials through n, through its whole life.
func requireReadyFollowsTheBroker(t *testing.T, sub clients.Subscriber, topic string, n *network, logged *log) {
	t.Helper()
	require.OK(t, sub.Ready(t.Context()))

	n.setDown(true)
	clients.AwaitUnready(t, sub, "the network is down")
	n.setDown(false)
	clients.AwaitReady(t, sub)

	ctx, unsubscribe := context.WithCancel(t.Context())
	defer unsubscribe()

	_, err := sub.Subscribe(ctx, topic)
	require.OK(t, err)
	require.OK(t, sub.Ready(t.Context()))
	logged.requireNoErrors(t)

	n.setDown(true)
	clients.AwaitUnready(t, sub, "the network is down")
	logged.await(t, "ERROR", "lost its broker")

	n.setDown(false)
	clients.AwaitReady(t, sub)
	logged.await(t, "INFO", "regained its broker")

	unsubscribe()
	clients.AwaitUnready(t, sub, "ended")
	require.OK(t, sub.Close())
	require.ErrorNames(t, sub.Ready(t.Context()), "closed")
}
