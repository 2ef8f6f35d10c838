package conformance_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// raise makes the server return an error with this SQLSTATE.
func raise(msg *message.Message, state string) error {
	return execInTx(msg.Context(), `DO $$ BEGIN RAISE EXCEPTION USING ERRCODE = '`+state+`'; END $$`)
}

func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}

	var fields interface{ Field(name byte) string } // pgdriver
	if errors.As(err, &fields) {
		return fields.Field('C')
	}

	return ""
}

func TestRetries(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Postgres, "after a serialization failure in the handler, the attempt is repeated in a new transaction", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE TABLE "+db.Table("counter")+" AS SELECT 0 AS n")

		var retried atomic.Int32

		ib := newInbox(t, db, inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelRepeatableRead}),
			inbox.WithHooks(inbox.Hooks{Retried: func(context.Context, inbox.Event, error) { retried.Add(1) }}))
		w := newWorker(db)
		w.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			increment := "UPDATE " + db.Table("counter") + " SET n = n + 1"
			if run == 1 { // by another transaction, after this one has taken its snapshot
				db.Exec(t, increment)
			}

			return nil, execInTx(msg.Context(), increment)
		}

		deliverOK(t, ib, w.handle, delivery("e1"))
		w.requireRuns(t, 2)
		require.Equal(t, "retries told", retried.Load(), 1)
		require.Equal(t, "counter", db.Int(t, "SELECT n FROM "+db.Table("counter")), 2)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.Postgres, "after a deadlock of two handlers, one of them is repeated", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE TABLE "+db.Table("accounts")+" AS SELECT id, 0 AS n FROM unnest(ARRAY['a', 'b']) AS id")

		var (
			ib   = newInbox(t, db)
			meet sync.WaitGroup
			runs atomic.Int32
		)

		meet.Add(2)

		transfer := func(from, to string) message.HandlerFunc {
			met := false

			return func(msg *message.Message) ([]*message.Message, error) {
				runs.Add(1)

				tx, _ := inbox.TxFromContext(msg.Context())
				update := db.Bind("UPDATE " + db.Table("accounts") + " SET n = n + 1 WHERE id = $1")

				if _, err := tx.ExecContext(msg.Context(), update, from); err != nil {
					return nil, err
				}

				if !met { // each has its first lock, and waits for the other's
					met = true

					meet.Done()
					meet.Wait()
				}

				_, err := tx.ExecContext(msg.Context(), update, to)

				return nil, err
			}
		}

		first, second := deliverAsync(ib, transfer("a", "b"), delivery("e1")), deliverAsync(ib, transfer("b", "a"), delivery("e2"))

		require.OK(t, require.Await(t, "the first", first).err)
		require.OK(t, require.Await(t, "the second", second).err)
		require.Equal(t, "sum", db.Int(t, "SELECT sum(n) FROM "+db.Table("accounts")), 4)

		if n := runs.Load(); n < 3 { // more if the repeated one got its first lock before the other continued
			t.Errorf("%d runs: there was no deadlock", n)
		}
	})

	testdb.ForEach(t, testdb.Postgres, "after a serialization failure at the commit, the attempt is repeated", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db, inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelSerializable}))

		var (
			meet sync.WaitGroup
			runs atomic.Int32
		)

		meet.Add(2)

		numbered := func() message.HandlerFunc { // write skew: both count rows, and then both add one
			met := false

			return func(msg *message.Message) ([]*message.Message, error) {
				runs.Add(1)

				tx, _ := inbox.TxFromContext(msg.Context())

				var n string

				err := tx.QueryRowContext(msg.Context(), "SELECT count(*)::text FROM "+db.Table("effects")).Scan(&n)
				if err != nil {
					return nil, err
				}

				if !met {
					met = true

					meet.Done()
					meet.Wait()
				}

				return nil, effectNamed(db, msg.Context(), n)
			}
		}

		first, second := deliverAsync(ib, numbered(), delivery("e1")), deliverAsync(ib, numbered(), delivery("e2"))

		require.OK(t, require.Await(t, "the first", first).err)
		require.OK(t, require.Await(t, "the second", second).err)
		db.RequireOnce(t, "0", "1")

		require.Equal(t, "an attempt has failed", runs.Load() >= 3, true)
	})

	for _, state := range []string{"40001", "40P01"} {
		testdb.ForEach(t, testdb.Postgres, "retries of "+state+" are bounded", func(t *testing.T, db *testdb.DB) {
			ib, w := newInbox(t, db), newWorker(db)

			var last error

			w.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
				last = fmt.Errorf("charging: %w", raise(msg, state)) // a pointer, which can be compared

				return nil, last
			}

			_, err := deliver(ib, w.handle, delivery("e1"))
			if err != last { //nolint:errorlint // identity is the point
				t.Fatalf("got %v, want the handler's own error of the last attempt", err)
			}

			require.Equal(t, "SQLSTATE", sqlState(err), state)
			w.requireRuns(t, 11)
			db.RequireOnce(t)
		})
	}

	for _, state := range []string{"23505", "08P01"} { // a duplicate key, and a statement with too few parameters
		testdb.ForEach(t, testdb.Postgres, "after "+state+", the attempt is not repeated", func(t *testing.T, db *testdb.DB) {
			w := newWorker(db)
			w.then = func(_ int, msg *message.Message) ([]*message.Message, error) { return nil, raise(msg, state) }

			_, err := deliver(newInbox(t, db), w.handle, delivery("e1"))
			require.Equal(t, "SQLSTATE", sqlState(err), state)
			w.requireRuns(t, 1)
		})
	}

	// MassTransit 4299, 6006
	testdb.ForEach(t, testdb.Postgres, "no transaction is open between attempts, and a delivery counts as one failure", func(t *testing.T, db *testdb.DB) {
		var inUse, failed atomic.Int32

		ib := newInbox(t, db, inbox.WithHooks(inbox.Hooks{
			Retried: func(context.Context, inbox.Event, error) { inUse.Add(int32(db.Stats().InUse)) },
			Failed:  func(context.Context, inbox.Event, error) { failed.Add(1) },
		}))

		_, err := deliver(ib, func(msg *message.Message) ([]*message.Message, error) { return nil, raise(msg, "40001") }, delivery("e1"))
		require.Equal(t, "SQLSTATE", sqlState(err), "40001")
		require.Equal(t, "connections in use before retries", inUse.Load(), 0)
		require.Equal(t, "failures told", failed.Load(), 1)
	})

	testdb.ForEach(t, testdb.Postgres, "AfterCommit functions and outputs of a repeated attempt are dropped", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)

		var ran []int

		w.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			inbox.AfterCommit(msg.Context(), func(context.Context) { ran = append(ran, run) })

			if run < 3 {
				return message.Messages{delivery("dropped")}, raise(msg, "40001")
			}

			return message.Messages{delivery("kept")}, nil
		}

		for range 2 {
			outputs := deliverOK(t, ib, w.handle, delivery("e1"))
			require.Equal(t, "outputs", running.UUIDs(outputs), []string{"kept"})
		}

		require.Equal(t, "runs whose AfterCommit ran", ran, []int{3})
	})

	testdb.ForEach(t, sqliteOnly, "the attempt is repeated if SQLite is busy", func(t *testing.T, db *testdb.DB) {
		newInbox(t, db)

		other, err := db.BeginTx(context.Background(), nil)
		require.OK(t, err)

		var release sync.Once

		ib, err := inbox.New(db.WithBusyTimeout(t, 20*time.Millisecond).DB, inbox.SQLite, inbox.WithTable(db.Inbox()), fixture.Consumer(billing), inbox.WithHooks(inbox.Hooks{
			Retried: func(context.Context, inbox.Event, error) { release.Do(func() { require.OK(t, other.Commit()) }) },
		}))
		require.OK(t, err)

		_, err = other.ExecContext(context.Background(), db.InsertEffect(), "other")
		require.OK(t, err)

		deliverOK(t, ib, newWorker(db).handle, delivery("e1"))
		db.RequireOnce(t, "e1", "other")
	})
}
