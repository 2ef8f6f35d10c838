package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var postgres = []testdb.Engine{testdb.PQ, testdb.PGX}

// work is the body of a handler.
type work func(ctx context.Context) error

// script returns a handler that does one thing after another, up to the first error.
func script(steps ...work) work {
	return func(ctx context.Context) error {
		for _, step := range steps {
			if err := step(ctx); err != nil {
				return err
			}
		}

		return nil
	}
}

// add returns an INSERT without parameters, which is one round trip with every driver.
func (s *service) add(effect string) string {
	return "INSERT INTO " + s.Table("effects") + " (event) VALUES ('" + effect + "')"
}

func (s *service) direct(statement string) work {
	return func(ctx context.Context) error { return errorOf(s.joined.ExecContext(ctx, statement)) }
}

func (s *service) committed(statements ...string) work { return s.ownTx(nil, nil, statements) }

func (s *service) rolledBack(statements ...string) work { return s.ownTx(nil, errFailed, statements) }

// ownTx rolls back after a failed statement or with errFailed as the outcome. The handler then continues.
func (s *service) ownTx(opts *sql.TxOptions, outcome error, statements []string) work {
	return func(ctx context.Context) error {
		tx, err := s.joined.BeginTx(ctx, opts)
		if err != nil {
			return err
		}

		for _, statement := range statements {
			err = cmp.Or(err, errorOf(tx.ExecContext(ctx, statement)))
		}

		if cmp.Or(err, outcome) != nil {
			return tx.Rollback()
		}

		return tx.Commit()
	}
}

func (s *service) deliverTo(ctx context.Context, id string, fn work) error {
	return fixture.Handle(s.Inbox, message.NewMessageWithContext(ctx, id, nil), fn)
}

// expectSavepoint lets the inbox see that the consumer begins with a transaction.
func (s *service) expectSavepoint(t *testing.T) {
	t.Helper()
	require.OK(t, s.handle(t, s.committed()))
}

// withoutTimer keeps the deletion of published messages out of the round trips that a test counts.
func withoutTimer(d *timing.Durations) { d.Forget = time.Hour }

func TestRoundTripsPerEvent(t *testing.T) {
	t.Parallel()

	alone := func(t *testing.T, db *testdb.DB) {
		db, line := db.ThroughWire(t)
		db.SetTiming(t, withoutTimer)
		s := newService(t, db, inbox.WithBatching(1))
		onPool := &service{Service: &fixture.Service{DB: db}, joined: db.DB}

		broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
		t.Cleanup(func() { require.OK(t, broker.Close()) })

		publisher := fixture.NewPublisher(t, s.Inbox, "events", broker)

		// The first event prepares statements, and pgx pings a connection that has been idle.
		fewest := func(event func() error) int {
			least := int64(math.MaxInt64)

			for range 4 {
				before := line.RoundTrips.Load()
				require.OK(t, event())
				least = min(least, line.RoundTrips.Load()-before)
			}

			return int(least)
		}

		savedBegin, statusCheck := 0, 0
		if db.Engine.IsPipelined() {
			savedBegin = 1
		} else if db.Engine.IsPgdriver() { // pgdriver does not tell whether its transaction is open
			statusCheck = 1
		}

		insert, read := s.add("a"), "SELECT count(*) FROM "+s.Table("effects")

		for _, c := range []struct {
			name                                   string
			handler                                func(s *service) work
			pool, pipelined, pgx, others, pgdriver int
		}{
			{"a transaction of four statements", func(s *service) work { return s.committed(read, insert, insert, insert) }, 6, 6, 7, 8, 10},
			{"a transaction of one statement", func(s *service) work { return s.committed(insert) }, 3, 3, 4, 5, 7},
			{"three transactions", func(s *service) work { return script(slices.Repeat([]work{s.committed(insert)}, 3)...) }, 9, 7, 8, 9, 13},
			{"no transaction", func(s *service) work { return s.direct(insert) }, 1, 3, 4, 4, 5},
			{"a read before a transaction", func(s *service) work { return script(s.direct(read), s.committed(insert)) }, 4, 5, 6, 6, 8},
			{"a rollback before a transaction", func(s *service) work { return script(s.rolledBack(insert), s.committed(insert)) }, 6, 5, 6, 7, 11},
			{"a transaction and a message", func(s *service) work {
				return script(s.committed(insert), func(ctx context.Context) error { return publisher.Publish("charged", newMessage(ctx)) })
			}, 3, 3, 5, 6, 8},
		} {
			want := c.others

			switch {
			case db.Engine.IsPipelined():
				want = c.pipelined
			case db.Engine.IsPgdriver():
				want = c.pgdriver
			case db.Engine == testdb.PGX:
				want = c.pgx
			}

			before, after := fewest(func() error { return c.handler(onPool)(t.Context()) }), fewest(func() error { return s.handle(t, c.handler(s)) })
			if before != c.pool || after != want {
				t.Errorf("%s: %d round trips on the pool and %d under the inbox, want %d and %d", c.name, before, after, c.pool, want)
			}
		}

		if db.Engine == testdb.PGX {
			handler := s.ownTx(&sql.TxOptions{Isolation: sql.LevelReadCommitted}, nil, []string{insert})
			require.Equal(t, "with an isolation level", fewest(func() error { return s.handle(t, handler) }), 4-savedBegin)
		}

		withTx := fewest(func() error {
			return s.handle(t, func(ctx context.Context) error {
				tx, _ := inbox.TxFromContext(ctx)

				return errorOf(tx.ExecContext(ctx, insert))
			})
		})
		require.Equal(t, "with TxFromContext", withTx, map[inbox.Dialect]int{inbox.Postgres: 4 - savedBegin + statusCheck, inbox.MySQL: 7}[db.Engine.Dialect])

		require.Equal(t, "a duplicate", fewest(func() error { return s.deliverTo(t.Context(), "known", s.committed(insert)) }), 4-savedBegin)
	}
	testdb.ForEach(t, testdb.Servers, "alone", alone)
	testdb.ForEach(t, []testdb.Engine{testdb.Pipelined}, "alone, on the connector", alone)

	testdb.ForEach(t, testdb.Servers, "for deleting published messages", func(t *testing.T, db *testdb.DB) {
		db, line := db.ThroughWire(t)
		db.SetTiming(t, withoutTimer)
		s := newService(t, db, inbox.WithBatching(1))

		publisher := fixture.NewPublisher(t, s.Inbox, "events", gochannel.NewGoChannel(gochannel.Config{}, nil))
		t.Cleanup(func() { require.OK(t, publisher.Close()) })

		deletion := func(events int) int64 {
			for range events {
				require.OK(t, s.handle(t, func(ctx context.Context) error { return publisher.Publish("charged", newMessage(ctx)) }))
			}

			require.Equal(t, "rows before the deletion", s.Count(t, "inbox_outputs"), events)

			before := line.RoundTrips.Load()
			fixture.DeletePublished(t, s.Inbox)
			trips := line.RoundTrips.Load() - before

			require.Equal(t, "rows after the deletion", s.Count(t, "inbox_outputs"), 0)

			return trips
		}

		// The first deletion prepares its statement, and pgx pings a connection that has been idle.
		one, many := min(deletion(1), deletion(1), deletion(1)), min(deletion(20), deletion(20), deletion(20))
		require.Equal(t, "round trips for 20 events, compared with 1 event", many, one)
	})

	testdb.ForEach(t, testdb.Servers, "in a batch", func(t *testing.T, db *testdb.DB) {
		db, line := db.ThroughWire(t)
		s := newService(t, db, inbox.WithBatching(8))
		handler := script(s.committed(s.add("a")), s.rolledBack("SELECT 1"), s.committed(s.add("b")))

		require.Eventually(t, "a call pays only for its statements", func() bool { // a slow machine splits batches
			var trips int64

			s.batchOf(t, func(ctx context.Context) error {
				before := line.RoundTrips.Load()
				defer func() { trips = line.RoundTrips.Load() - before }()

				return handler(ctx)
			})

			return trips == 3
		})
	})
}

// batchOf delivers an event to fn between two neighbours, without asking for the transaction, and returns the number of calls.
func (s *service) batchOf(t *testing.T, fn work) (calls int) {
	t.Helper()

	counted := func(ctx context.Context) error {
		calls++

		return fn(ctx)
	}

	nothing := script()
	require.OK(t, s.between(t.Context(), t, nothing, counted, nothing))

	return calls
}

// shortcut is a handler that would go wrong if the inbox saved a savepoint or a release that it needs.
type shortcut struct {
	handler work
	effects []string
}

func (s *service) shortcuts() map[string]shortcut {
	onTx := func(statement string) work {
		return func(ctx context.Context) error {
			tx, _ := inbox.TxFromContext(ctx)

			return errorOf(tx.ExecContext(ctx, statement))
		}
	}
	aroundOwn := func(send func(statement string) work) shortcut {
		return shortcut{script(
			s.committed(s.add("a")), send("SAVEPOINT own"), s.committed(s.add("undone")), send("ROLLBACK TO SAVEPOINT own"), s.committed(s.add("b")),
		), []string{"a", "b"}}
	}

	all := map[string]shortcut{
		"a first transaction is rolled back":  {script(s.rolledBack(s.add("undone")), s.direct(s.add("a"))), []string{"a"}},
		"a second transaction is rolled back": {script(s.committed(s.add("a")), s.rolledBack(s.add("undone"))), []string{"a"}},
		"a write precedes a rollback":         {script(s.direct(s.add("a")), s.rolledBack(s.add("undone"))), []string{"a"}},
		"an unseen write precedes a rollback": {script(onTx(s.add("a")), s.rolledBack(s.add("undone"))), []string{"a"}},
		"a write lies between rollbacks":      {script(s.rolledBack(s.add("undone")), s.direct(s.add("a")), s.rolledBack(s.add("undone"))), []string{"a"}},
		"a read fails":                        {script(s.committed("SELECT missing"), s.committed(s.add("a"))), []string{"a"}},
		"the handler has its own savepoint":   aroundOwn(s.direct),
		"the handler has an unseen savepoint": aroundOwn(onTx),
	}

	if s.Engine.Dialect == inbox.Postgres {
		all["a transaction is read-only"] = shortcut{script(s.committed("SET TRANSACTION READ ONLY"), s.direct(s.add("a"))), []string{"a"}}
	}

	return all
}

func TestSavedRoundTripsChangeNoResult(t *testing.T) {
	t.Parallel()

	each := func(t *testing.T, db *testdb.DB, batching int, run func(t *testing.T, s *service, handler work)) {
		t.Helper()

		for name := range (&service{Service: &fixture.Service{DB: db}}).shortcuts() {
			t.Log(name)
			db.Exec(t, "DELETE FROM "+db.Table("effects"))

			s := newService(t, db, inbox.WithBatching(batching))
			run(t, s, s.shortcuts()[name].handler)
			s.RequireOnce(t, s.shortcuts()[name].effects...)
		}
	}

	testdb.ForEach(t, testdb.All, "alone, the handler is called once", func(t *testing.T, db *testdb.DB) {
		each(t, db, 1, func(t *testing.T, s *service, handler work) {
			calls := 0

			s.expectSavepoint(t)
			require.OK(t, s.handle(t, func(ctx context.Context) error {
				calls++

				return handler(ctx)
			}))
			require.Equal(t, "calls", calls, 1)
		})
	})

	testdb.ForEach(t, testdb.All, "in a batch", func(t *testing.T, db *testdb.DB) {
		each(t, db, 8, func(t *testing.T, s *service, handler work) { s.batchOf(t, handler) })
	})

	testdb.ForEach(t, testdb.Servers, "a handler that recovers from a rollback gets savepoints in its next batches", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, inbox.WithBatching(8))
		handler := s.rolledBack(s.add("undone"))

		s.batchOf(t, handler)
		require.Eventually(t, "a batch succeeds", func() bool { return s.batchOf(t, handler) == 1 })
		s.RequireOnce(t)
	})

	on(t, postgres, "many transactions hold few locks", func(t *testing.T, s *service) {
		var locks int

		require.OK(t, s.handle(t, script(script(slices.Repeat([]work{s.committed(s.add("a"))}, 20)...), func(ctx context.Context) error {
			return s.joined.QueryRowContext(ctx, "SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'transactionid'").Scan(&locks)
		})))

		want := 2
		if s.Engine.IsPgdriver() { // each savepoint is released at once
			want = 1
		}

		require.Equal(t, "locks of the transaction and the last savepoint", locks, want)
	})

	on(t, postgres, "a failed claim calls no handler", func(t *testing.T, s *service) {
		s.expectSavepoint(t)
		s.Exec(t, "ALTER TABLE "+s.DB.Inbox()+" ADD CONSTRAINT refuses UNIQUE (consumer)")
		require.ErrorNames(t, s.handle(t, s.committed(s.add("a"))), "claiming", "refuses")
		s.RequireOnce(t)
	})

	on(t, postgres, "concurrent duplicates call the handler once", func(t *testing.T, s *service) {
		s.SetMaxOpenConns(9)
		s.expectSavepoint(t)

		for _, id := range []string{"a", "b", "c"} {
			require.OK(t, running.Concurrently(8, func(int) error { return s.deliverTo(t.Context(), id, s.committed(s.add(id))) }))
		}

		s.RequireOnce(t, "a", "b", "c")
	})
}
