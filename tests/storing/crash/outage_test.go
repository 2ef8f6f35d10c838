//go:build linux && !sharedservers

package crash

import (
	"context"
	"syscall"
	"testing"
	"time"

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
		told := newTally()
		other := start(t, told, o.args...)
		other.release(t)
		o.during(t, func() {
			require.Eventually(t, "handlers hear that they lost their leases", func() bool { return o.told.of("hold lost") == o.inHand })
			require.OK(t, o.worker.signal(syscall.SIGSTOP))
		})
		require.Eventually(t, "the other worker handles what was lost", func() bool { return told.of("hold done") == o.inHand })
		require.OK(t, o.worker.signal(syscall.SIGCONT))
		o.worker.release(t)
		o.requireAllFinished(t)
		other.stop(t)
		require.Equal(t, "effects", o.db.effects(t, "once"), effects{Rows: o.published, Events: o.published})
	})
}

// A handler that does not use the database does not notice, and its message is completed when the database is back.
func TestDatabaseThatGoesAwayForLessThanALease(t *testing.T) {
	t.Parallel()
	forEach(t, []testdb.Engine{testdb.PQ}, func(t *testing.T, engine testdb.Engine) {
		o := startOutage(t, engine, "gate", 10*time.Minute)
		o.during(t, func() {
			o.worker.release(t)
			require.Eventually(t, "handlers finish", func() bool { return o.told.of("gate done") == o.inHand })
		})
		o.requireAllFinished(t)
		require.Equal(t, "calls of the handler", o.told.of("gate called"), o.published)
	})
}

// outage is a worker whose database goes down.
type outage struct {
	consumer          string
	args              []string // of a worker that only dispatches what is stored
	db                tables
	server            servers.Server
	producer          *producer
	worker            *process
	told              *tally
	inHand, published int
}

// startOutage starts a worker, and waits until it is handling as many messages as it can.
func startOutage(t *testing.T, engine testdb.Engine, handler string, lease time.Duration) *outage {
	t.Helper()

	const concurrency = 16

	broker, err := servers.FromEnv("rabbitmq")
	require.OK(t, err)

	o := &outage{consumer: handler, server: startServer(t, engine.Server()), told: newTally(), inHand: concurrency}
	o.db = newTables(t, testdb.OpenOn(t, engine, o.server.Addr()))
	o.producer = &producer{addr: broker, topic: o.db.Schema, handled: func() int { return o.published }}
	o.args = o.db.args("-topic="+o.db.Schema, "-handlers="+handler, "-lease="+lease.String(), "-attempts=1")
	o.worker = start(t, o.told, append(o.args, "-broker="+broker)...)

	o.publish(t, concurrency)
	require.Eventually(t, "a worker has its hands full", func() bool { return o.told.of(handler+" called") == concurrency })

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
	require.Equal(t, "messages that the broker got back", o.told.of(o.consumer+" nacked"), 0)
	require.Equal(t, "duplicates of what could not be stored", o.told.of(o.consumer+" duplicate"), 0)
	require.OK(t, o.server.Start(context.Background()))
}

func (o *outage) requireAllFinished(t *testing.T) {
	t.Helper()
	require.Eventually(t, "every event is in the ledger", func() bool {
		return o.db.Int(t, "SELECT count(*) FROM "+o.db.Inbox()) == o.published
	})
	require.Eventually(t, "every event is finished", func() bool { return o.db.unfinished(t) == 0 })
	o.worker.stop(t)
}
