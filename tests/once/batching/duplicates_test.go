package batching_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDuplicates(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "of one event in the same batch run the handler once, and all get its outputs", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = answer
		results := s.together(t, deliveries("e1", "e2", "e1", "e1", "e3")...)
		requireOK(t, results)
		s.requireRuns(t, times(1, "e1", "e2", "e3"))
		s.requireShared(t, "e1", "e2", "e3")
		db.RequireOnce(t, "e1", "e2", "e3")

		for _, r := range results[2:4] {
			requireSame(t, results[0].outputs, r.outputs)
		}
	})

	testdb.ForEachDialect(t, "run the handler if the first delivery failed", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e1", func(run int, _ *message.Message) ([]*message.Message, error) {
			if run <= 2 { // in the batch, and alone
				return nil, errBroken
			}

			return nil, nil
		})
		results := s.together(t, deliveries("e1", "e2", "e1")...)
		requireOK(t, results[1:])
		require.ErrorIs(t, results[0].err, errBroken)
		db.RequireOnce(t, "e1", "e2")
	})

	testdb.ForEachDialect(t, "in a batch with new events are skipped, and get the stored outputs", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = answer
		first := s.together(t, deliveries("e1", "e2")...)
		again := s.together(t, deliveries("e3", "e2", "e4", "e1")...)
		requireOK(t, again)
		requireSame(t, first[0].outputs, again[3].outputs)
		requireSame(t, first[1].outputs, again[1].outputs)
		s.requireRuns(t, times(1, "e1", "e2", "e3", "e4"))
		db.RequireOnce(t, "e1", "e2", "e3", "e4")
	})

	testdb.ForEachDialect(t, "in a batch without new events are skipped", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		requireOK(t, s.together(t, deliveries("e1", "e2")...))
		requireOK(t, s.together(t, deliveries("e2", "e1")...))
		s.requireRuns(t, times(1, "e1", "e2"))
		s.requireIdle(t)
	})

	// On other engines, the batch waits for as long as the other process needs.
	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "of an event that another process handles fail a batch with stored and known events, and hold up none of these",
		func(t *testing.T, db *testdb.DB) {
			s, other := newStation(t, db), newStation(t, db)
			stored, _ := dispatch(t, s.ib, nil, "e1")
			ids := []string{"e2", "e3"}
			slices.SortFunc(ids, func(a, b string) int { // the known one is found first
				one, other := inbox.KeyOf(inbox.Event{Consumer: billing, ID: a}), inbox.KeyOf(inbox.Event{Consumer: billing, ID: b})

				return bytes.Compare(one[:], other[:])
			})
			requireOK(t, s.together(t, delivery(ids[0])))

			began, release := other.block(ids[1])
			handled := other.deliverAsync(delivery(ids[1]))
			require.Await(t, "the other process", began)

			q := s.enqueue(t, stored["e1"], delivery(ids[0]), delivery(ids[1]))
			q.start(t)
			requireOK(t, []result{require.Await(t, "the stored event", q.done[0]), require.Await(t, "the known event", q.done[1])})
			close(release)
			requireOK(t, []result{require.Await(t, "the other process", handled), require.Await(t, "the event", q.done[2])})
			db.RequireOnce(t, "e1", "e2", "e3")
		})

	testdb.ForEach(t, testdb.Postgres, "of an event that is being handled here take no connection, and delay no other message", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.pool.SetMaxOpenConns(2)

		began, release := s.block("e1")

		first := s.wait(t, delivery("e1"))
		require.Await(t, "the first delivery", began)

		again := s.wait(t, delivery("e1"))
		requireOK(t, []result{require.Await(t, "another message", s.wait(t, delivery("e2")))})

		close(release)
		requireOK(t, []result{require.Await(t, "the first delivery", first), require.Await(t, "the second delivery", again)})
		s.requireRuns(t, times(1, "e1", "e2"))
		db.RequireOnce(t, "e1", "e2")
	})

	testdb.ForEach(t, testdb.Postgres, "that are being handled by another process delay no other message", func(t *testing.T, db *testdb.DB) {
		other := newStation(t, db, inbox.WithBatching(1))
		began, release := other.block("e2")

		elsewhere := other.deliverAsync(delivery("e2"))
		require.Await(t, "the other process", began)

		s := newStation(t, testdb.Reopen(t, db.Engine, db.DSN+"&options=-c%20lock_timeout%3D50ms", db.Schema))
		results := s.together(t, deliveries("e1", "e2", "e3")...)
		requireOK(t, []result{results[0], results[2]})
		require.ErrorIs(t, results[1].err, inbox.ErrInFlight)

		close(release)
		requireOK(t, []result{require.Await(t, "the other process", elsewhere)})
		requireOK(t, s.together(t, deliveries("e2", "e3")...))
		db.RequireOnce(t, "e1", "e2", "e3")
	})
}

// answer returns an output that is different in each run.
func answer(int, *message.Message) ([]*message.Message, error) {
	return deliveries(fmt.Sprintf("output-%d", outputs.Add(1))), nil
}

var outputs atomic.Int64

func requireSame(t testing.TB, want, got []*message.Message) {
	t.Helper()

	if len(want) != 1 || len(got) != 1 || !want[0].Equals(got[0]) {
		t.Fatalf("got outputs %v, want %v", got, want)
	}
}

// If claims deadlocked, some handlers would run more than once.
func TestTwoProcessesThatBatchTheSameEventsInOppositeOrder(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "do not deadlock, and handle each event once", func(t *testing.T, db *testdb.DB) {
		const batches, size = 3, 10

		stations := []*station{newStation(t, db), newStation(t, db)}
		claimSlowly(t, db)

		for batch := range batches {
			ids := running.Numbered(fmt.Sprint("b", batch, "-%d"), size)

			backward := slices.Clone(ids)
			slices.Reverse(backward)

			if db.Engine == testdb.SQLite { // whose gates would wait for each other
				requireOK(t, stations[0].together(t, deliveries(ids...)...))
				requireOK(t, stations[1].together(t, deliveries(backward...)...))

				continue
			}

			queues := []*queue{stations[0].enqueue(t, deliveries(ids...)...), stations[1].enqueue(t, deliveries(backward...)...)}
			for _, q := range queues {
				close(q.gate.open) // both at once
			}

			for _, q := range queues {
				requireOK(t, q.results(t))
			}
		}

		require.Equal(t, "runs", len(stations[0].runs)+len(stations[1].runs), batches*size)

		for id, n := range db.Effects(t) {
			require.Equal(t, "effects of "+id, n, 1)
			require.Equal(t, "runs for "+id, stations[0].runs[id]+stations[1].runs[id], 1)
		}
	})
}

// claimSlowly slows claims down, so that those of two processes overlap.
func claimSlowly(t testing.TB, db *testdb.DB) {
	t.Helper()

	switch db.Engine {
	case testdb.SQLite:
		return
	case testdb.MySQL:
		db.Exec(t, "CREATE TRIGGER doze BEFORE INSERT ON inbox FOR EACH ROW SET @dozed = sleep(0.01)")

		return
	}

	db.Exec(t, "CREATE FUNCTION "+db.Table("doze")+`() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.01); RETURN NEW; END'`)
	db.Exec(t, "CREATE TRIGGER doze BEFORE INSERT ON "+db.Table("inbox")+" FOR EACH ROW EXECUTE FUNCTION "+db.Table("doze")+"()")
}

func TestOutputsOfABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "are stored, and a redelivery gets the same ones", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = answer
		first := s.together(t, deliveries("e1", "e2", "e3")...)
		requireOK(t, first)
		require.Equal(t, "stored outputs", db.Count(t, "inbox_outputs"), 3)

		for i, id := range []string{"e1", "e2", "e3"} {
			r := s.deliver(delivery(id))
			requireOK(t, []result{r})
			requireSame(t, first[i].outputs, r.outputs)
		}
	})

	testdb.ForEachDialect(t, "that cannot be stored only fail their own message", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			if msg.UUID == "e2" {
				return []*message.Message{nil}, nil
			}

			return answer(run, msg)
		}
		results := s.together(t, deliveries("e1", "e2", "e3")...)
		requireOK(t, []result{results[0], results[2]})
		require.ErrorNames(t, results[1].err, "nil")
		db.RequireOnce(t, "e1", "e3")
		require.Equal(t, "stored outputs", db.Count(t, "inbox_outputs"), 2)
	})
}

func TestMessageThatIsCancelledWhileItWaits(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "leaves the batch, and the others are handled", func(t *testing.T, db *testdb.DB) {
		ctx, cancel := context.WithCancel(context.Background())
		s := newStation(t, db)
		messages := deliveries("e1", "e2", "e3")
		messages[1].SetContext(ctx)
		q := s.enqueue(t, messages...)

		cancel()
		require.ErrorIs(t, require.Await(t, "the cancelled message", q.done[1]).err, context.Canceled)

		q.start(t)
		requireOK(t, []result{require.Await(t, "e1", q.done[0]), require.Await(t, "e3", q.done[2])})
		s.requireRuns(t, times(1, "e1", "e3"))
		db.RequireOnce(t, "e1", "e3")
	})
}
