package habits_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func (s *service) exec(ctx context.Context, query string) error {
	_, err := s.Inbox.DB().ExecContext(ctx, query)

	return err
}

// insertNull sends an INSERT that the server rejects.
func (s *service) insertNull(ctx context.Context) error {
	return s.exec(ctx, "INSERT INTO "+s.Table("effects")+" (event) VALUES (NULL)")
}

func (s *service) updateNoRow(ctx context.Context) error {
	return s.exec(ctx, "UPDATE "+s.Table("effects")+" SET note = 'paid' WHERE event = 'missing'")
}

// inRepository runs fn in a repository's transaction, and then ends it.
func (s *service) inRepository(ctx context.Context, end func(*sql.Tx) error) error {
	tx, err := s.Inbox.DB().BeginTx(ctx, nil)
	if err != nil {
		return err
	}

	return errors.Join(s.WriteEffect(ctx, tx, "half"), end(tx))
}

// emptyWrites leave nothing behind on a pool.
var emptyWrites = map[string]func(s *service, ctx context.Context) error{
	"a rejected INSERT":       (*service).insertNull,
	"an UPDATE of no row":     (*service).updateNoRow,
	"a repository's rollback": func(s *service, ctx context.Context) error { return s.inRepository(ctx, (*sql.Tx).Rollback) },
}

func TestAnAckedFailureThatHasLeftNothingIsDropped(t *testing.T) {
	t.Parallel()

	run := func(engines []testdb.Engine, name, want string, work func(s *service, ctx context.Context) error) {
		testdb.ForEach(t, engines, "is "+want+" after "+name, func(t *testing.T, db *testdb.DB) {
			require.OK(t, db.WriteEffect(t.Context(), db, "earlier"))

			s := newService(t, db)
			s.start(t, acking(func(msg *message.Message) error { return cmp.Or(work(s, msg.Context()), errInvalid) }))

			require.Equal(t, "the answer", s.deliver(t, "e1"), want)
			db.RequireOnce(t, "earlier")
		})
	}
	query := func(event, returning string) func(s *service, ctx context.Context) error {
		return func(s *service, ctx context.Context) error {
			return s.Inbox.DB().QueryRowContext(ctx, "DELETE FROM "+s.Table("effects")+" WHERE event = '"+event+"'"+returning).Scan(new(int))
		}
	}

	for name, work := range emptyWrites {
		run(testdb.All, name, "acked", work)
		run(testdb.All, "a write and "+name, "nacked", func(s *service, ctx context.Context) error { return cmp.Or(s.Write(ctx, "half"), work(s, ctx)) })
	}

	returning := append([]testdb.Engine{testdb.SQLite}, testdb.Postgres...)
	run(returning, "a query that returns no row", "acked", query("missing", " RETURNING event"))
	run(returning, "a query whose row cannot be scanned", "nacked", query("earlier", " RETURNING event"))
	run(testdb.All, "a query that cannot return its rows", "nacked", query("earlier", ""))

	run(testdb.All, "a repository's commit", "nacked", func(s *service, ctx context.Context) error { return s.inRepository(ctx, (*sql.Tx).Commit) })
	run(testdb.All, "a failed InTx", "nacked", func(s *service, ctx context.Context) error {
		return inbox.InTx(ctx, func(tx *sql.Tx) error { return cmp.Or(s.WriteEffect(ctx, tx, "half"), errInvalid) })
	})
	run([]testdb.Engine{testdb.MySQL}, "several statements of which the last fails", "nacked", func(s *service, ctx context.Context) error {
		return s.exec(ctx, "DELETE FROM "+s.Table("effects")+"; INSERT INTO "+s.Table("effects")+" (event) VALUES (NULL)")
	})
}

func TestARetryInsideRepeatsACallThatHasLeftNothing(t *testing.T) {
	t.Parallel()

	for name, work := range emptyWrites {
		testdb.ForEachDialect(t, "after "+name, func(t *testing.T, db *testdb.DB) {
			type callsKey struct{}

			countsCalls := running.Before(func(msg *message.Message) error {
				msg.SetContext(context.WithValue(msg.Context(), callsKey{}, new(int)))

				return nil
			})

			s, ids := newService(t, db), running.Numbered("e%d", 10)
			s.start(t, func(msg *message.Message) error {
				calls := msg.Context().Value(callsKey{}).(*int)
				if *calls++; *calls == 1 {
					return cmp.Or(work(s, msg.Context()), errInvalid)
				}

				return s.charge(msg)
			}, inbox.FailuresOnly(s.poisonQueue(t)), s.Inbox.Middleware, countsCalls, middleware.Timeout(require.Patience), retry)

			for _, id := range ids {
				require.Equal(t, "the answer", s.deliver(t, id), "acked")
			}

			require.Equal(t, "poison copies", s.sent.Topics(), nil)
			db.RequireOnce(t, ids...)
		})
	}
}

// On PostgreSQL, the second statement fails only because the first has aborted the transaction.
func TestANackInARunThatTheInboxRepeats(t *testing.T) {
	t.Parallel()

	handle := func(s *service) message.NoPublishHandlerFunc {
		return func(msg *message.Message) error {
			_ = s.insertNull(msg.Context())

			if s.charge(msg) != nil {
				msg.Nack()
			}

			return nil
		}
	}

	testdb.ForEach(t, testdb.Postgres, "does not count under Middleware", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.start(t, handle(s))

		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		db.RequireOnce(t, "e1")
	})

	for entry, wire := range map[string]func(s *service) message.NoPublishHandlerFunc{
		"the middleware": func(s *service) message.NoPublishHandlerFunc {
			s.router.AddMiddleware(s.Inbox.Middleware)

			return handle(s)
		},
		"InTx": func(s *service) message.NoPublishHandlerFunc {
			return func(msg *message.Message) error {
				return inbox.InTx(msg.Context(), func(*sql.Tx) error { return handle(s)(msg) })
			}
		},
	} {
		testdb.ForEach(t, testdb.Postgres, "costs no attempt under Subscriber with "+entry, func(t *testing.T, db *testdb.DB) {
			s := newService(t, db)
			s.startStored(t, wire(s), inbox.WithMaxAttempts(1))
			s.deliver(t, "e1")

			db.AwaitOnce(t, "e1")
			db.AwaitEmptyQueue(t)
		})
	}
}

func TestARetryInsideDropsTheCallbacksOfTheFailedCall(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "after an UPDATE of no row", func(t *testing.T, db *testdb.DB) {
		var mails atomic.Int32

		s := newService(t, db)
		s.start(t, func(msg *message.Message) error {
			inbox.AfterCommit(msg.Context(), func(context.Context) { mails.Add(1) })

			if s.calls.Load() == 1 {
				return cmp.Or(s.updateNoRow(msg.Context()), errInvalid)
			}

			return s.charge(msg)
		}, s.Inbox.Middleware, middleware.Timeout(require.Patience), retry)

		require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
		require.Equal(t, "mails", mails.Load(), 1)
	})
}
