//go:build linux && !sharedservers

package crash

import (
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Four workers with three consumers each handle events while much goes wrong in a short time: handlers fail and panic,
// workers are killed, or suspended for longer than their leases, the database and the broker go down, and a third of
// the events is delivered several times.
func TestEveryEventIsHandledWhateverIsKilled(t *testing.T) {
	t.Parallel()

	// A storm fills two processors. Beside two storms, the tests of other packages run out of patience.
	var oneAtATime sync.Mutex

	forEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, func(t *testing.T, engine testdb.Engine) {
		oneAtATime.Lock()
		t.Cleanup(oneAtATime.Unlock)

		const (
			workers = 4
			lease   = 2 * time.Second
		)

		events, kills, stalls := 2_000, 4, 6
		if running.All() {
			events, kills, stalls = 40_000, 10, 12
		}

		seed := newSeed(t)
		random := rand.New(rand.NewPCG(seed, 1))
		database, broker := process.StartServer(t, engine.Server()), process.StartServer(t, "rabbitmq")
		began := time.Now()

		s := newService(t, testdb.OpenOn(t, engine, database.Addr()), consumers...)
		s.spec.Broker = broker.Addr()
		s.spec.Ingest = 64
		s.spec.Concurrency = 32
		s.spec.Lease = lease
		s.spec.Trouble = 20
		told := &s.workers.Told

		for range workers {
			s.spec.Seed = random.Uint64()
			s.start(t)
		}

		order := plan(random, events)
		publisher := &producer{addr: broker.Addr(), topic: "orders", handled: func() int {
			return min(told.Count("once called"), told.Count("same called"), told.Count("plain called"))
		}}
		published := running.Go(func() error { return publisher.run(t.Context(), order) })

		defer func() {
			if t.Failed() {
				s.logState(t, publisher, events)
			}
		}()

		var stalled sync.WaitGroup
		defer stalled.Wait()

		kill := func() {
			s.workers.Live()[random.IntN(workers)].Kill(t)
			s.spec.Seed = random.Uint64()
			s.start(t) // waits, because a worker that finds no database ends
		}
		stall := func() {
			victim := s.workers.Live()[random.IntN(workers)]
			victim.Freeze(t)
			stalled.Go(func() {
				<-time.After(lease * 3 / 2)

				_ = victim.Signal(syscall.SIGCONT) // fails if the worker has been killed meanwhile
			})
		}
		restarts := []func(){
			func() { restart(t, database, database.Kill) },
			func() { restart(t, database, func() error { return database.Stop(t.Context()) }) },
			func() { restart(t, broker, broker.Kill) },
		}

		mishaps := slices.Concat(slices.Repeat([]func(){kill}, kills), slices.Repeat([]func(){stall}, stalls), restarts)
		random.Shuffle(len(mishaps), func(i, j int) { mishaps[i], mishaps[j] = mishaps[j], mishaps[i] })

		for i, mishap := range mishaps {
			// Each event is handled at least once by each consumer.
			when := (i + 1) * len(consumers) * events * 9 / 10 / len(mishaps)
			s.workers.Await(t, "more events to be handled", func() bool { return told.Count("once called", "same called", "plain called") >= when })
			mishap()
		}

		require.OK(t, <-published)
		s.workers.Await(t, "every event to be handled", func() bool {
			return process.Unfinished(t, s.DB) == 0 && s.Count(t, "inbox") >= len(consumers)*events
		})

		for _, consumer := range consumers {
			s.workers.Await(t, "every duplicate to be delivered", func() bool {
				n, err := publisher.waiting(consumer)

				return err == nil && n == 0
			})
		}

		stalled.Wait()
		s.workers.Finish(t, s.DB)

		seconds := time.Since(began).Seconds()

		t.Logf("%d events published in %d messages, %d more unconfirmed; for each of %d consumers",
			events, publisher.published, publisher.unconfirmed, len(consumers))
		t.Logf("%d workers killed, %d stalled for %s, %d servers restarted; %.1f s", kills, stalls, lease*3/2, len(restarts), seconds)

		for _, consumer := range consumers {
			t.Logf("%-5s %d effects; %6d deliveries, %d nacked, %d duplicates; handler called %d times: %d done, %d failed, %d lost their lease",
				consumer, len(s.effects(t, consumer)), told.Count(consumer+" delivered"), told.Count(consumer+" nacked"), told.Count(consumer+" duplicate"),
				told.Count(consumer+" called"), told.Count(consumer+" done"), told.Count(consumer+" failed"), told.Count(consumer+" lost"))
		}

		s.requireOnce(t, "once", events)
		s.requireOnce(t, "same", events)

		atLeastOnce := slices.Compact(slices.Sorted(slices.Values(s.effects(t, "plain"))))
		process.RequireOnce(t, "events with an effect without a transaction", eventNames(events), atLeastOnce)
		require.Equal(t, "events in the ledger", s.Int(t, "SELECT count(*) FROM "+s.Inbox()+" WHERE processed_at IS NOT NULL"), len(consumers)*events)
		require.Equal(t, "rows in the ledger", s.Count(t, "inbox"), len(consumers)*events)
		require.Equal(t, "stored messages", s.Count(t, "inbox_payloads"), 0)
		require.Equal(t, "dead letters", told.Count("once dead", "same dead", "plain dead"), 0)

		happened := []string{"once duplicate", "same duplicate", "once failed", "same failed", "plain failed"}
		if running.All() { // a short storm may end without a handler whose message was taken over
			happened = append(happened, "once lost")
		}

		for _, expected := range happened {
			if told.Count(expected) == 0 {
				t.Errorf("nothing of this happened: %s", expected)
			}
		}
	})
}

// restart takes a server down, by killing or stopping it, and starts it again.
func restart(t *testing.T, server servers.Server, down func() error) {
	t.Helper()
	require.OK(t, down())
	require.OK(t, server.Start(t.Context()))
}

// logState shows where the events of a failed storm are: in the broker, in the table, or nowhere.
func (s *service) logState(t *testing.T, publisher *producer, events int) {
	t.Helper()

	for _, consumer := range consumers {
		own := " FROM " + s.Inbox() + " WHERE consumer = '" + consumer + "'"
		unprocessed := s.Lines(t, "SELECT event_id"+own+" AND processed_at IS NULL")
		recorded := process.Judge(eventNames(events), s.Lines(t, "SELECT event_id"+own))

		waiting, err := publisher.waiting(consumer)
		t.Logf("%s: %d messages wait in the broker (%v); unprocessed: %v; on record: %v", consumer, waiting, err, unprocessed, recorded)
	}

	t.Logf("%d messages are stored", s.Count(t, "inbox_payloads"))
}
