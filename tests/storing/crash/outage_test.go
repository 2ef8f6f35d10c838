//go:build linux && !sharedservers

package crash

import (
	"context"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The worker is handling as many messages as it can when the database goes down. Meanwhile it can store nothing, and keeps
// what the broker delivers. Another worker is the first to find the database back, and gets the messages that this one has lost.
// They have only one attempt, and the lost one does not count.
func TestDatabaseThatGoesAwayForLongerThanALease(t *testing.T) {
	t.Parallel()
	forEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, func(t *testing.T, engine testdb.Engine) {
		o := startOutage(t, engine, "hold", 5*time.Second)
		o.spec.Broker = "" // the other worker only dispatches what is stored
		other := o.start(t)
		other.Send(t, release)
		o.during(t, func() {
			require.Eventually(t, "handlers hear that they lost their leases", func() bool { return o.worker.Told.Count("hold lost") == o.inHand })
			o.worker.Freeze(t)
		})
		require.Eventually(t, "the other worker handles what was lost", func() bool { return other.Told.Count("hold done") == o.inHand })
		o.worker.Thaw(t)
		o.worker.Send(t, release)
		o.requireAllFinished(t)
		o.requireOnce(t, "once", o.published)
	})
}

// A handler that does not use the database does not notice, and its message is completed when the database is back.
func TestDatabaseThatGoesAwayForLessThanALease(t *testing.T) {
	t.Parallel()
	forEach(t, []testdb.Engine{testdb.PQ}, func(t *testing.T, engine testdb.Engine) {
		o := startOutage(t, engine, "gate", 10*time.Minute)
		o.during(t, func() {
			o.worker.Send(t, release)
			require.Eventually(t, "handlers finish", func() bool { return o.worker.Told.Count("gate done") == o.inHand })
		})
		o.requireAllFinished(t)
		require.Equal(t, "calls of the handler", o.worker.Told.Count("gate called"), o.published)
	})
}

// outage is a worker whose database goes down.
type outage struct {
	*service

	consumer          string
	server            servers.Server
	producer          *producer
	worker            *process.Instance
	inHand, published int
}

// startOutage starts a worker, and waits until it is handling as many messages as it can.
func startOutage(t *testing.T, engine testdb.Engine, handler string, lease time.Duration) *outage {
	t.Helper()

	const concurrency = 16

	o := &outage{consumer: handler, server: process.StartServer(t, engine.Server()), inHand: concurrency}
	o.service = newService(t, testdb.OpenOn(t, engine, o.server.Addr()), handler)
	o.spec.Broker = servers.Addr(t, "rabbitmq")
	o.spec.Topic = o.Schema
	o.spec.Lease = lease
	o.spec.Attempts = 1
	o.producer = &producer{addr: o.spec.Broker, topic: o.spec.Topic, handled: func() int { return o.published }}
	o.worker = o.start(t)

	o.publish(t, concurrency)
	require.Eventually(t, "a worker has its hands full", func() bool { return o.worker.Told.Count(handler+" called") == concurrency })

	return o
}

func (o *outage) publish(t *testing.T, events int) {
	t.Helper()

	var order []int
	for range events {
		order = append(order, o.published)
		o.published++
	}

	require.OK(t, o.producer.run(t.Context(), order))
}

// during stops the database, calls fn, and starts the database again.
func (o *outage) during(t *testing.T, fn func()) {
	t.Helper()
	require.OK(t, o.server.Kill())
	o.publish(t, 10)
	fn()
	require.Equal(t, "messages that the broker got back", o.worker.Told.Count(o.consumer+" nacked"), 0)
	require.Equal(t, "duplicates of what could not be stored", o.worker.Told.Count(o.consumer+" duplicate"), 0)
	require.OK(t, o.server.Start(context.Background()))
}

func (o *outage) requireAllFinished(t *testing.T) {
	t.Helper()
	require.Eventually(t, "every event is in the ledger", func() bool { return o.Count(t, "inbox") == o.published })
	o.workers.Finish(t, o.DB)
}
