package conformance_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestInTx(t *testing.T) {
	t.Parallel()

	failure := errors.New("failed")

	// handle calls fn in the handler of a new event.
	handle := func(t *testing.T, db *testdb.DB, fn func(ctx context.Context) error) error {
		t.Helper()

		return fixture.Handle(newInbox(t, db), delivery("e1"), fn)
	}

	// writing returns a function for InTx that writes an effect and returns err.
	writing := func(db *testdb.DB, name string, err error) func(tx *sql.Tx) error {
		return func(tx *sql.Tx) error {
			return cmp.Or(db.WriteEffect(context.Background(), tx, name), err)
		}
	}

	testdb.ForEach(t, testdb.All, "writes in the handler's transaction", func(t *testing.T, db *testdb.DB) {
		require.OK(t, handle(t, db, func(ctx context.Context) error {
			return inbox.InTx(ctx, func(tx *sql.Tx) error {
				around, _ := inbox.TxFromContext(ctx)
				require.Equal(t, "same transaction", tx == around, true)

				return writing(db, "inside", nil)(tx)
			})
		}))
		db.RequireOnce(t, "inside")
	})

	testdb.ForEach(t, testdb.All, "returns the function's error unchanged; if the handler returns it, everything is rolled back", func(t *testing.T, db *testdb.DB) {
		err := handle(t, db, func(ctx context.Context) error { return inbox.InTx(ctx, writing(db, "inside", failure)) })
		require.Equal(t, "error", err, failure)
		db.RequireOnce(t)
		requireRecorded(t, db, 0)
	})

	testdb.ForEach(t, testdb.All, "is rolled back if the handler ignores its error", func(t *testing.T, db *testdb.DB) {
		require.OK(t, handle(t, db, func(ctx context.Context) error {
			require.OK(t, effectNamed(db, ctx, "before"))
			require.ErrorIs(t, inbox.InTx(ctx, writing(db, "undone", failure)), failure)

			return effectNamed(db, ctx, "after")
		}))
		db.RequireOnce(t, "before", "after")
		requireRecorded(t, db, 1)
	})

	// pgdriver closes its connection when a statement meets an aborted transaction, so the whole attempt fails.
	testdb.ForEach(t, testdb.ExceptPgdriver(testdb.All...), "is rolled back if its function ignores an error of the database", func(t *testing.T, db *testdb.DB) {
		require.OK(t, handle(t, db, func(ctx context.Context) error {
			err := inbox.InTx(ctx, func(tx *sql.Tx) error {
				require.OK(t, writing(db, "undone", nil)(tx))

				_, err := tx.ExecContext(ctx, "INSERT INTO nowhere_at_all VALUES (1)")
				require.ErrorNames(t, err, "nowhere_at_all")

				return nil
			})
			if db.Engine.Dialect == inbox.Postgres && err == nil {
				t.Error("a savepoint was kept in which a statement had failed")
			}

			if err == nil { // on SQLite, a transaction continues after a failed statement
				return nil
			}

			return effectNamed(db, ctx, "undone")
		}))
		db.RequireOnce(t, "undone")
	})

	testdb.ForEach(t, testdb.All, "is rolled back if the handler recovers its panic", func(t *testing.T, db *testdb.DB) {
		require.OK(t, handle(t, db, func(ctx context.Context) error {
			value := recovered(func() {
				_ = inbox.InTx(ctx, func(tx *sql.Tx) error {
					require.OK(t, writing(db, "undone", nil)(tx))
					panic("oops")
				})
			})
			require.Equal(t, "panic value", value, any("oops"))

			return effectNamed(db, ctx, "after")
		}))
		db.RequireOnce(t, "after")
	})

	testdb.ForEach(t, testdb.All, "can be nested, and each level is rolled back separately", func(t *testing.T, db *testdb.DB) {
		require.OK(t, handle(t, db, func(ctx context.Context) error {
			err := inbox.InTx(ctx, func(tx *sql.Tx) error {
				require.OK(t, writing(db, "outer", nil)(tx))
				require.ErrorIs(t, inbox.InTx(ctx, writing(db, "undone", failure)), failure)
				require.OK(t, inbox.InTx(ctx, writing(db, "inner", nil)))

				return nil
			})
			require.OK(t, err)

			err = inbox.InTx(ctx, func(*sql.Tx) error {
				require.OK(t, inbox.InTx(ctx, writing(db, "undone with the outer", nil)))

				return failure
			})
			require.ErrorIs(t, err, failure)

			return nil
		}))
		db.RequireOnce(t, "outer", "inner")
	})

	testdb.ForEach(t, testdb.All, "fails the message if it cannot be rolled back, even if the handler ignores its error", func(t *testing.T, db *testdb.DB) {
		err := handle(t, db, func(ctx context.Context) error {
			_ = inbox.InTx(ctx, func(tx *sql.Tx) error {
				return errors.Join(execAll(tx, "ROLLBACK", "BEGIN"), writing(db, "half", nil)(tx), failure)
			})

			return nil
		})
		require.Equal(t, "acked with something half-written", err == nil, false)

		db.RequireOnce(t)
	})

	testdb.ForEach(t, testdb.All, "continues when the message's context is cancelled", func(t *testing.T, db *testdb.DB) {
		ctx, cancel := context.WithCancel(context.Background())
		msg := deliveryWith(ctx, "e1")

		deliverOK(t, newInbox(t, db), func(msg *message.Message) ([]*message.Message, error) {
			cancel()

			return nil, inbox.InTx(msg.Context(), writing(db, "inside", nil))
		}, msg)
		db.RequireOnce(t, "inside")
	})

	testdb.ForEach(t, testdb.All, "returns an error outside of an inbox, after the handler, and for a nil function", func(t *testing.T, db *testdb.DB) {
		never := func(*sql.Tx) error {
			t.Error("ran")

			return nil
		}
		require.ErrorNames(t, inbox.InTx(context.Background(), never), "InTx")

		var handlers context.Context

		require.OK(t, handle(t, db, func(ctx context.Context) error {
			handlers = ctx
			require.ErrorNames(t, inbox.InTx(ctx, nil), "nil")

			return nil
		}))
		require.ErrorNames(t, inbox.InTx(handlers, never), "InTx")
	})
}
