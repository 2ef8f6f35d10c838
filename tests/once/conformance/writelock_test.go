package conformance_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func errorOf[T any](_ T, err error) error { return err }

// newImpatientService soon gives up a wait for the write lock.
func newImpatientService(t *testing.T, db *testdb.DB) *fixture.Service {
	t.Helper()

	return fixture.New(t, db.WithBusyTimeout(t, 20*time.Millisecond), fixture.Consumer("billing"))
}

func TestReadsDoNotWaitForTheWriteLockOfSQLite(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, sqliteOnly, "in the API", func(t *testing.T, db *testdb.DB) {
		ib, ctx := newImpatientService(t, db).Inbox, t.Context()
		testdb.Bury(t, ib, "billing", "orders", errors.New("no such customer"), message.NewMessage("dead", nil))
		db.HoldWriteLock(t)

		_, _, searchErr := ib.SearchMessages(ctx, inbox.MessageQuery{Payload: "customer"})

		for name, err := range map[string]error{
			"Ready": ib.Ready(ctx), "Activity": errorOf(ib.Activity(ctx)), "Consumers": errorOf(ib.Consumers(ctx)),
			"Health":     errorOf(ib.Health(ctx, time.Minute)),
			"Migrations": errorOf(ib.Migrations(ctx)), "Processes": errorOf(ib.Processes(ctx)), "Rates": errorOf(ib.Rates(ctx)),
			"SearchMessages": searchErr, "Stats": errorOf(ib.Stats(ctx)),
		} {
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}

		require.Equal(t, "entries", len(testdb.Entries(t, ib, inbox.Filter{})), 1)
	})

	testdb.ForEach(t, sqliteOnly, "in the start of a second process", func(t *testing.T, db *testdb.DB) {
		db.New(t)
		db.HoldWriteLock(t)

		second := newImpatientService(t, db) // calls Migrate
		require.OK(t, second.Inbox.Ready(t.Context()))
	})

	for name, leave := range map[string]func(context.Context) context.Context{
		"without its context": func(context.Context) context.Context { return context.Background() },
		"with WithoutTx":      inbox.WithoutTx,
	} {
		testdb.ForEach(t, sqliteOnly, "in a handler's transaction "+name, func(t *testing.T, db *testdb.DB) {
			s := newImpatientService(t, db)

			require.OK(t, s.Handle("order", func(ctx context.Context) error {
				require.OK(t, countInOwnTx(leave(ctx), s.Inbox.DB(), (*sql.Tx).Commit))
				require.OK(t, countInOwnTx(leave(ctx), s.Inbox.DB(), (*sql.Tx).Rollback))

				return s.Write(ctx, "order")
			}))

			// No connection has returned to the pool inside a transaction.
			s.SetMaxOpenConns(1)
			require.OK(t, s.Handle("next", func(ctx context.Context) error { return s.Write(ctx, "next") }))
			db.RequireOnce(t, "order", "next")
		})
	}
}

// countInOwnTx reads in a transaction that does not declare itself read-only, both with and without Prepare.
func countInOwnTx(ctx context.Context, db *sql.DB, end func(*sql.Tx) error) error {
	const count = "SELECT count(*) FROM effects"

	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}

	prepared, err := tx.PrepareContext(ctx, count)
	if err != nil {
		return errors.Join(err, tx.Rollback())
	}
	defer prepared.Close()

	return errors.Join(tx.QueryRowContext(ctx, count).Scan(new(int)), prepared.QueryRowContext(ctx).Scan(new(int)), end(tx))
}

func TestTheWriteLockOfSQLite(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, sqliteOnly, "stays free during a copy", func(t *testing.T, db *testdb.DB) {
		s, writes := newImpatientService(t, db), 0
		require.OK(t, s.Handle("order", func(context.Context) error { return nil }))

		require.OK(t, s.Inbox.CopyProcessed(t.Context(), testdb.Open(t, db.Engine).New(t), func(int64) {
			require.OK(t, s.Write(t.Context(), "request")) // the copy is still reading

			writes++
		}))
		require.Equal(t, "a request has written", writes > 0, true)
	})

	testdb.ForEach(t, sqliteOnly, "costs no connection while another process holds it", func(t *testing.T, db *testdb.DB) {
		waited := make(chan struct{}, 1)
		hooks := inbox.Hooks{Retried: func(context.Context, inbox.Event, error) {
			select {
			case waited <- struct{}{}:
			default:
			}
		}}

		pool := db.WithBusyTimeout(t, 200*time.Millisecond)
		pool.SetMaxOpenConns(1)
		pool.Exec(t, "PRAGMA foreign_keys = ON")

		s, release := fixture.New(t, pool, fixture.Consumer("billing"), inbox.WithHooks(hooks)), db.HoldWriteLock(t)

		require.OK(t, running.Concurrently(2, func(i int) error {
			if i == 0 {
				return s.Handle("order", func(ctx context.Context) error { return s.Write(ctx, "order") })
			}

			defer release()

			select {
			case <-waited:
				return nil
			case <-time.After(require.Patience):
				return errors.New("the handler has not met the lock")
			}
		}))
		require.Equal(t, "foreign_keys", pool.Int(t, "PRAGMA foreign_keys"), 1)
		db.RequireOnce(t, "order")
	})

	testdb.ForEach(t, sqliteOnly, "still fails a handler's write in a transaction on the pool", func(t *testing.T, db *testdb.DB) {
		s := newImpatientService(t, db)

		require.OK(t, s.Handle("order", func(ctx context.Context) error {
			tx, err := s.Inbox.DB().BeginTx(inbox.WithoutTx(ctx), nil)
			require.OK(t, err)

			err = s.WriteEffect(ctx, tx, "outside")
			require.Equal(t, "the write has failed", err != nil && strings.Contains(err.Error(), "locked"), true)

			return errors.Join(tx.Commit(), s.Write(ctx, "order"))
		}))
		db.RequireOnce(t, "order")
	})
}
