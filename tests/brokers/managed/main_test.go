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
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestMain(m *testing.M) {
	running.SetParallel(16)
	leaks.Verify(m, leaks.OfBrokerClients()...)
}

var names atomic.Int64

func uniqueName() string { return fmt.Sprintf("orders-%x-%d", time.Now().UnixNano(), names.Add(1)) }

func subscribe(t *testing.T, sub message.Subscriber, topic string) <-chan *message.Message {
	t.Helper()

	messages, err := sub.Subscribe(context.Background(), topic)
	require.OK(t, err)

	return messages
}

// requireNext acks the next message, which must have this id.
func requireNext(t *testing.T, messages <-chan *message.Message, id string) {
	t.Helper()

	msg := require.Await(t, "message "+id, messages)
	require.Equal(t, "the next message", msg.UUID, id)
	msg.Ack()
}

// log keeps each entry as a line with its level, message, error and fields.
type log struct {
	watermill.NopLogger

	mu    sync.Mutex
	lines []string
}

func newLog(t *testing.T) *log {
	t.Helper()

	l := &log{}

	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log:\n%s", strings.Join(l.matching(), "\n"))
		}
	})

	return l
}

func (l *log) Error(msg string, err error, fields watermill.LogFields) {
	l.add(fmt.Sprint("ERROR ", msg, " ", err, " ", fields))
}

func (l *log) Info(msg string, fields watermill.LogFields) {
	l.add(fmt.Sprint("INFO ", msg, " ", fields))
}

func (l *log) With(watermill.LogFields) watermill.LoggerAdapter { return l }

func (l *log) add(line string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.lines = append(l.lines, line)
}

// matching returns the lines that contain all words.
func (l *log) matching(words ...string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()

	return slices.DeleteFunc(slices.Clone(l.lines), func(line string) bool {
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

type readySubscriber interface {
	message.Subscriber
	Ready(ctx context.Context) error
}

func awaitReady(t *testing.T, sub readySubscriber) {
	t.Helper()
	require.Eventually(t, "the subscriber is ready", func() bool { return sub.Ready(t.Context()) == nil })
}

// awaitUnready waits until Ready names the cause.
func awaitUnready(t *testing.T, sub readySubscriber, cause string) {
	t.Helper()
	require.Eventually(t, "Ready names "+cause, func() bool {
		err := sub.Ready(t.Context())

		return err != nil && strings.Contains(err.Error(), cause)
	})
}

// requireReadyFollowsTheBroker takes a new subscriber, which dials through n, through its whole life.
func requireReadyFollowsTheBroker(t *testing.T, sub readySubscriber, topic string, n *network, logged *log) {
	t.Helper()
	require.OK(t, sub.Ready(t.Context()))

	n.setDown(true)
	awaitUnready(t, sub, "the network is down")
	n.setDown(false)
	awaitReady(t, sub)

	ctx, unsubscribe := context.WithCancel(t.Context())
	defer unsubscribe()

	_, err := sub.Subscribe(ctx, topic)
	require.OK(t, err)
	require.OK(t, sub.Ready(t.Context()))
	logged.requireNoErrors(t)

	n.setDown(true)
	awaitUnready(t, sub, "the network is down")
	logged.await(t, "ERROR", "lost its broker")

	n.setDown(false)
	awaitReady(t, sub)
	logged.await(t, "INFO", "regained its broker")

	unsubscribe()
	awaitUnready(t, sub, "ended")
	require.OK(t, sub.Close())
	require.ErrorNames(t, sub.Ready(t.Context()), "closed")
}
