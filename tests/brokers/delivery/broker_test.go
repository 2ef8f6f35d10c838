package delivery

import (
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// broker creates publishers and subscribers, configured as in a service, but with short timeouts.
type broker struct {
	name string
	// server is the kind of server, as in package servers; "" if the broker is part of the process that uses it.
	server string
	// address adds to a server's address what separates the tests on it. Optional.
	address    func(t *testing.T, server string, db *testdb.DB) string
	publisher  func(addr string, log watermill.LoggerAdapter) (message.Publisher, error)
	subscriber func(addr, group string, log watermill.LoggerAdapter) (message.Subscriber, error)
}

var brokers = []*broker{rabbitMQ, kafkaBroker, natsJetStream, watermillSQL, goChannel}

func brokerByName(name string) *broker {
	return brokers[slices.IndexFunc(brokers, func(b *broker) bool { return b.name == name })]
}

// includedBrokers returns the brokers of this run. With -short, these are only the dedicated servers that the run has.
func includedBrokers(t *testing.T) []*broker {
	t.Helper()

	return slices.DeleteFunc(slices.Clone(brokers), func(b *broker) bool {
		if b == watermillSQL || b == goChannel {
			return !running.Slow(t)
		}

		return !servers.Included(t, b.server)
	})
}

// onEveryBroker runs a scenario on each included broker, in parallel subtests.
func onEveryBroker(t *testing.T, scenario func(t *testing.T, b *broker)) {
	t.Helper()

	for _, b := range includedBrokers(t) {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			scenario(t, b)
		})
	}
}

// inProcess reports whether the broker is part of the process that uses it. Such a broker ends with the process, and
// processes cannot share it.
func (b *broker) inProcess() bool { return b.server == "" }

// route is a topic on a broker, and the group that consumes it.
type route struct {
	Broker, Addr, Topic, Group string
}

var serial atomic.Int64

// newRoute returns a topic for one test, on the shared server.
func newRoute(t *testing.T, b *broker, db *testdb.DB) route {
	t.Helper()

	server := ""

	if !b.inProcess() {
		server = servers.Addr(t, b.server)
	}

	return newRouteOn(t, b, server, db)
}

// newRouteOn is newRoute for a server that the test has started itself. Topic and group exist when it returns, so that
// nothing published before the first subscription is lost.
func newRouteOn(t *testing.T, b *broker, server string, db *testdb.DB) route {
	t.Helper()

	id := fmt.Sprintf("%x_%d", time.Now().UnixNano(), serial.Add(1))
	r := route{Broker: b.name, Addr: server, Topic: "orders_" + id, Group: "billing_" + id}

	if b.address != nil {
		r.Addr = b.address(t, server, db)
	}

	r.initialize(t)

	return r
}

// initialize creates the topic and the group.
func (r route) initialize(t *testing.T) {
	t.Helper()

	sub, err := r.subscriber(running.Log(t))
	require.OK(t, err)

	defer mustClose(t, sub)

	if initializer, ok := sub.(message.SubscribeInitializer); ok {
		require.OK(t, initializer.SubscribeInitialize(r.Topic))
	}
}

func mustClose(t *testing.T, c io.Closer) {
	t.Helper()

	if err := c.Close(); err != nil {
		t.Error(err)
	}
}

func (r route) broker() *broker { return brokerByName(r.Broker) }

func (r route) publisher(log watermill.LoggerAdapter) (message.Publisher, error) {
	return r.broker().publisher(r.Addr, log)
}

func (r route) subscriber(log watermill.LoggerAdapter) (message.Subscriber, error) {
	return r.broker().subscriber(r.Addr, r.Group, log)
}
