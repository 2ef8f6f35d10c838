package cli_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// role is what happens to a service under the middleware alone.
type role string

const (
	getsNoEvent role = "idle"
	getsAnEvent role = "event"
	getsAKiller role = "killer"
	hangs       role = "hang"

	hasAnOddName role = "odd" // gets an event as oddConsumer
)

const oddConsumer = "billing $(echo eu)"

// run does not wait for Inbox.Run, like a program with `go ib.Run(ctx)`.
func (r role) run(ib *inbox.Inbox) error {
	ctx := context.Background()
	router, broker := message.NewDefaultRouter(nil), running.NewBroker()

	consumer := "billing"
	if r == hasAnOddName {
		consumer = oddConsumer
	}

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler(consumer, "orders", broker, func(*message.Message) error {
		if r == getsAKiller {
			return syscall.Kill(os.Getpid(), syscall.SIGKILL)
		}

		if r == hangs {
			select {}
		}

		return nil
	})

	go func() { _ = router.Run(ctx) }()
	go func() { _ = ib.Run(ctx) }()

	if r != getsNoEvent {
		for !isReported(ctx, ib) { // an event that comes earlier leaves no trace of the process
			time.Sleep(10 * time.Millisecond)
		}

		id := watermill.NewUUID()
		if r == hangs {
			id = "e1" // the test redelivers it
		}

		broker <- message.NewMessage(id, nil)
	}

	return process.UntilStopped()
}

// isReported reports whether the heartbeat of this process is later than the start of its router.
func isReported(ctx context.Context, ib *inbox.Inbox) bool {
	health, _ := ib.Health(ctx, 0)

	for _, p := range health.Processes {
		if p.PID == os.Getpid() && p.LastHeartbeat.Sub(p.StartedAt) > 200*time.Millisecond {
			return true
		}
	}

	return false
}

func startAs(t *testing.T, db *testdb.DB, r role) *process.Process {
	t.Helper()

	return process.Start(t, serviceVariable, serviceSpec{process.DatabaseOf(db), r})
}

func TestAConsumerWithoutAProcess(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "is down until it is restarted or marked", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)

		first := startAs(t, db, getsAnEvent)
		s.awaitStatus(t, "1h", done, "billing healthy - 1 1 0 0")
		first.Stop(t)
		s.awaitStatus(t, "1ms", negative, `"billing" is down`, "inbox mark billing retired")

		out, _ := s.run(t, negative, "doctor")
		require.Contains(t, out, "consumer\n", `"billing" is down`, "inbox mark billing scales-to-zero")

		db.Exec(t, "DELETE FROM "+db.Table("inbox_upkeep")+" WHERE duty LIKE 'heartbeat of %'") // as after a day
		s.awaitStatus(t, "1ms", negative, `"billing" is down`)

		_, complaint := s.run(t, negative, "mark", "biling", "retired")
		requireLine(t, complaint, `did you mean "billing"?`)

		s.run(t, done, "mark", "billing", "scales-to-zero", "--reason", "nightly job")
		s.awaitStatus(t, "1ms", done, "billing idle ", "marked as scales-to-zero", "nightly job")
		s.run(t, done, "mark", "billing", "none")
		s.awaitStatus(t, "1ms", negative, `"billing" is down`)

		restarted := startAs(t, db, getsNoEvent)
		s.awaitStatus(t, "1ms", done, "billing healthy - 1 ", "unconfirmed", "ib.Plugin")

		_, complaint = s.run(t, negative, "pause", "billing") // before the first message of this process
		requireLine(t, complaint, "runs under the middleware alone")

		s.run(t, done, "mark", "billing", "retired")
		restarted.Stop(t)
		s.awaitStatus(t, "1ms", done, "billing retired ")

		out, _ = s.run(t, done, "status", "--json")
		require.Contains(t, out, `"health":[{"consumer":"billing","state":"retired"`, `"alarm":false`, `"stalls":[]`)

		revived := startAs(t, db, getsAnEvent)
		s.awaitStatus(t, "1h", done, "billing healthy - 1 1 0 0")
		revived.Kill(t)
		s.awaitStatus(t, "1ms", negative, `"billing" is down`)
	})
}

func TestAnEventThatKillsEachProcess(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.SQLite)
	s := newStation(t, db)

	for kills, named := 0, false; kills < 3; kills++ {
		require.Equal(t, "end", startAs(t, db, getsAKiller).AwaitEnd(t), "signal: killed")

		// A heartbeat between the event and the kill names the consumer, whose restarts count from that process on.
		if !named && db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_upkeep")+" WHERE last_error LIKE '%billing%' AND duty LIKE 'heartbeat of %'") > 0 {
			kills, named = 0, true
		}
	}

	s.awaitStatus(t, "1ms", negative, "is restarting", "3 processes in a row")

	startAs(t, db, getsAnEvent)
	s.awaitStatus(t, "1ms", done, "billing healthy - 1 1 0 0")
}

func TestStatusShowsLongNamesInFull(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.SQLite)
	db.SetTiming(t, beatFast)

	s, router := newStation(t, db), running.NewRouter(t)
	ib := db.NewUnmigrated(t) // whose handlers name the consumers
	router.AddPlugin(ib.Plugin)
	router.AddMiddleware(ib.Middleware)

	const prefix = "notifications.OnOrderStatus"
	for _, name := range []string{"Paid", "Sent"} {
		router.AddConsumerHandler(prefix+name, "orders", running.NewBroker(), func(*message.Message) error { return nil })
	}

	running.Run(t, router)
	s.awaitStatus(t, "1h", done, prefix+"Paid healthy", prefix+"Sent healthy", "the connection to the broker is not checked")
}

// unreliableBroker is a subscriber with a method Ready.
type unreliableBroker struct {
	running.Broker

	isDown atomic.Bool
}

func (b *unreliableBroker) Ready(context.Context) error {
	if b.isDown.Load() {
		return errors.New("connection refused\x1b[2J")
	}

	return nil
}

func TestASubscriberThatIsNotReady(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.SQLite)
	db.SetTiming(t, beatFast)

	s := newStation(t, db)
	fixture.StartUpkeep(t, s.ib)

	router, broker := running.NewRouter(t), &unreliableBroker{Broker: running.NewBroker()}
	_, err := s.ib.AddConsumerHandler(router, "billing", "orders", broker, func(*message.Message) error { return nil })
	require.OK(t, err)

	stop := running.Run(t, router)

	for range 2 {
		require.Lacks(t, s.awaitStatus(t, "1ms", done, "billing healthy - 1 "), "not checked")
		broker.isDown.Store(true)
		require.Lacks(t, s.awaitStatus(t, "1ms", negative, `"billing" is unready`, "connection refused"), "\x1b")
		s.awaitStatus(t, "1h", done, "billing unready ")
		broker.isDown.Store(false)
	}

	stop()
	s.awaitStatus(t, "1ms", negative, `"billing" is unready`, "the subscription has ended")

	require.ErrorNames(t, s.ib.MarkConsumer(t.Context(), "billing", "gone", inbox.Attribution{}), fmt.Sprintf("%q is not a mark", "gone"))
	require.ErrorIs(t, s.ib.MarkConsumer(t.Context(), "", inbox.MarkRetired, inbox.Attribution{}), inbox.ErrNoConsumer)
}

func TestEventsThatFailInOneReplicaAndSucceedInAnother(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, pgxAndSQLite, "raise no alarm", func(t *testing.T, db *testdb.DB) {
		const tolerance = 500 * time.Millisecond

		db.SetTiming(t, beatFast)

		failing, working := newStation(t, db), newStation(t, db)
		fail := failing.ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, errors.New("busy") })

		for _, id := range []string{"e1", "e2"} {
			_, err := fail(message.NewMessage(id, nil))
			require.ErrorNames(t, err, "busy")
			working.process(t, id)
		}

		hasReported := func(when func(c inbox.ProcessConsumer) time.Time) bool {
			health, err := working.ib.Health(t.Context(), tolerance)
			require.OK(t, err)

			return slices.ContainsFunc(health.Processes, func(p inbox.Process) bool {
				return slices.ContainsFunc(p.Consumers, func(c inbox.ProcessConsumer) bool {
					return !when(c).IsZero() && p.LastHeartbeat.Sub(when(c)) > tolerance
				})
			})
		}

		// The failures get the time of their heartbeat, which follows the heartbeat with the successes.
		fixture.StartUpkeep(t, working.ib)
		require.Eventually(t, "the successes", func() bool {
			return hasReported(func(c inbox.ProcessConsumer) time.Time { return c.LastSuccess })
		})

		fixture.StartUpkeep(t, failing.ib)
		require.Eventually(t, "the failures", func() bool {
			return hasReported(func(c inbox.ProcessConsumer) time.Time { return c.LastFailure })
		})

		status, _ := working.run(t, done, "status", "--fail-if-stale", tolerance.String())
		require.Contains(t, status, "healthy")
	})
}
