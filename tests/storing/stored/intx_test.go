package stored_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var errBroken = errors.New("broken")

func TestInTx(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "commits its writes and the message's completion together", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		msg := p.receive(t, "e1")
		require.OK(t, inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			if _, ok := inbox.EventFromContext(msg.Context()); !ok {
				t.Error("no event in the context")
			}

			return insertEffect(db, tx, "e1")
		}))

		db.RequireOnce(t, "e1")
		require.Equal(t, "processed", isProcessed(t, db, "e1"), true)
		msg.Ack()
		awaitFinished(t, db, "e1")
	}))

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, "holds up no acks and nacks of other messages", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever)
		p.store(t, "e1", "e2", "e3")

		slow, acked, nacked := p.next(t), p.next(t), p.next(t) // in any order, since they have no ordering key

		require.OK(t, inbox.InTx(slow.Context(), func(*sql.Tx) error {
			acked.Ack()
			nacked.Nack()
			awaitFinished(t, db, acked.UUID)
			awaitRelease(t, db, nacked.UUID)

			return nil
		}))
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, "holds up neither new messages of its ordering key nor requeued ones", func(
		t *testing.T, db *testdb.DB,
	) {
		p := start(t, db.New(t), byLetters, inbox.WithMaxAttempts(1))
		p.store(t, "k1", "k2")
		p.next(t).Nack()

		k2 := p.next(t)
		require.OK(t, inbox.InTx(k2.Context(), func(*sql.Tx) error {
			requireChanged(t, 1, p.Requeue, "k1", "k2")
			p.store(t, "k3")

			return nil
		}))
		k2.Ack()
		p.requireDispatched(t, "k1", "k3")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "holds up nobody else while Forget waits for it", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters)
		p.store(t, "k1", "k2")

		k1, forgotten := p.next(t), make(chan error, 1)
		require.OK(t, inbox.InTx(k1.Context(), func(*sql.Tx) error {
			go func() {
				_, err := p.Forget(context.Background(), eventOf("k1"))
				forgotten <- err
			}()

			require.Eventually(t, "Forget waits", func() bool {
				return db.Int(t, "SELECT count(*) FROM pg_locks WHERE locktype = 'tuple' AND relation IN ($1::regclass, $2::regclass)",
					db.Table("inbox"), db.Table("inbox_payloads")) > 0
			})
			p.store(t, "k3")

			return nil
		}))
		require.OK(t, require.Await(t, "Forget", forgotten))
		k1.Ack()
		p.requireDispatched(t, "k2", "k3")
	})

	testdb.ForEachDialect(t, "rolls both back after an error, which it returns unchanged, and the message is tried again", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryAtOnce)
		msg := p.receive(t, "e1")
		if err := write(db, msg, errBroken); err != errBroken { //nolint:errorlint // it is not wrapped
			t.Fatalf("got error %v", err)
		}

		db.RequireOnce(t)
		require.Equal(t, "processed", isProcessed(t, db, "e1"), false)
		msg.Nack()

		writeAndAck(t, db, p.next(t))
		awaitOnce(t, db, "e1")
	}))

	// watermill 579
	testdb.ForEachDialect(t, "rolls both back after a panic, and the message is tried again", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryAtOnce)
		msg := p.receive(t, "e1")

		func() {
			defer func() { require.Equal(t, "panic value", recover(), any("oops")) }()

			_ = inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
				require.OK(t, insertEffect(db, tx, "e1"))
				panic("oops")
			})
		}()

		if _, ok := inbox.TxFromContext(msg.Context()); ok {
			t.Error("the transaction is still in the context")
		}

		db.RequireOnce(t)
		msg.Nack()

		writeAndAck(t, db, p.next(t))
		awaitOnce(t, db, "e1")
	}))

	testdb.ForEachDialect(t, "may be called again in the same attempt after an error", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		msg := p.receive(t, "e1")
		require.ErrorIs(t, write(db, msg, errBroken), errBroken)
		writeAndAck(t, db, msg)
		awaitOnce(t, db, "e1")
	}))

	testdb.ForEachDialect(t, "is an error if it has succeeded before", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		msg := p.receive(t, "e1")
		require.OK(t, write(db, msg, nil))
		require.ErrorNames(t, inbox.InTx(msg.Context(), func(*sql.Tx) error {
			t.Error("a second function runs")

			return errBroken
		}), "second InTx", "e1")
		db.RequireOnce(t, "e1")
	}))

	testdb.ForEachDialect(t, "completes the message even if that is nacked afterwards", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever)
		msg := p.receive(t, "e1")
		require.OK(t, write(db, msg, nil))
		msg.Nack()
		awaitOnce(t, db, "e1")
	}))

	testdb.ForEachDialect(t, "is not run again if the process dies between its commit and the ack", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		p.store(t, "e1")
		require.OK(t, write(db, p.next(t), nil))

		p.crash(t, db, "e1")

		heir := start(t, another(t, db).New(t))
		awaitFinished(t, db, "e1")
		heir.store(t, "e2")
		heir.requireDispatched(t, "e2")
		db.RequireOnce(t, "e1")
	}))

	testdb.ForEachDialect(t, "completes the message without effect after ErrSkip", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryAtOnce)
		msg := p.receive(t, "e1")
		require.ErrorIs(t, write(db, msg, inbox.ErrSkip), inbox.ErrSkip)
		msg.Nack() // as the router does if the handler returns the error
		awaitFinished(t, db, "e1")
		db.RequireOnce(t)

		p.store(t, "e1", "e2")
		p.requireDispatched(t, "e2")
	}))

	testdb.ForEachDialect(t, "with ErrSkip does not finish the message for a call after it that fails", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryAtOnce)
		msg := p.receive(t, "e1")
		require.ErrorIs(t, write(db, msg, inbox.ErrSkip), inbox.ErrSkip)
		require.ErrorIs(t, write(db, msg, errBroken), errBroken)
		msg.Nack()

		writeAndAck(t, db, p.next(t))
		awaitOnce(t, db, "e1")
	}))

	testdb.ForEachDialect(t, "can be nested, and each level is rolled back separately", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		msg := p.receive(t, "e1")
		require.OK(t, inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			require.OK(t, insertEffect(db, tx, "outer"))
			require.ErrorIs(t, write(db, msg, errBroken), errBroken)

			return inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return insertEffect(db, tx, "inner") })
		}))
		msg.Ack()
		awaitFinished(t, db, "e1")
		db.RequireOnce(t, "outer", "inner")
	}))

	testdb.ForEachDialect(t, "puts its transaction into the message's context while it runs", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		msg := p.receive(t, "e1")
		requireTx := func(want *sql.Tx) {
			t.Helper()

			tx, ok := inbox.TxFromContext(msg.Context())
			require.Equal(t, "has a transaction", ok, want != nil)

			if tx != want {
				t.Error("it is another transaction")
			}
		}

		requireTx(nil)
		require.OK(t, inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			requireTx(tx)

			x, ok := inbox.SqlxTxFromContext(msg.Context())
			require.Equal(t, "has a transaction of sqlx", ok && x.Tx == tx, true)

			return nil
		}))
		requireTx(nil)
		msg.Ack()
	}))

	testdb.ForEachDialect(t, "runs AfterCommit functions after its commit, and drops those of a failed attempt", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		p.store(t, "e1")

		var ran []string

		msg := p.next(t)
		attempt := func(name string, err error) error {
			return inbox.InTx(msg.Context(), func(*sql.Tx) error {
				registered := inbox.AfterCommit(msg.Context(), func(ctx context.Context) {
					ran = append(ran, name)
					require.Equal(t, "processed", isProcessed(t, db, "e1"), true)
					require.OK(t, ctx.Err())
				})
				require.Equal(t, "registered", registered, true)
				require.Equal(t, "number that ran before the commit", len(ran), 0)

				return err
			})
		}

		require.Equal(t, "registered outside", inbox.AfterCommit(msg.Context(), func(context.Context) {}), false)
		require.ErrorIs(t, attempt("failed", errBroken), errBroken)
		require.OK(t, attempt("committed", nil))
		require.Equal(t, "functions that ran", ran, []string{"committed"})
		msg.Ack()
	}))

	// watermill 568, 669
	testdb.ForEachDialect(t, "continues when the message's context ends", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		msg := p.receive(t, "e1")
		ctx, cancel := context.WithCancel(msg.Context())
		msg.SetContext(ctx)

		require.OK(t, inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			cancel()

			return insertEffect(db, tx, "e1")
		}))
		db.RequireOnce(t, "e1")
		require.Equal(t, "processed", isProcessed(t, db, "e1"), true)

		msg = p.receive(t, "e2")
		ctx, cancel = context.WithCancel(msg.Context())
		cancel() // before InTx begins
		msg.SetContext(ctx)
		require.OK(t, write(db, msg, nil))
		db.RequireOnce(t, "e1", "e2")
	}))

	testdb.ForEachDialect(t, "returns an error if its function ends the transaction, and the message is tried again", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryAtOnce)
		msg := p.receive(t, "e1")
		err := inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			require.OK(t, insertEffect(db, tx, "e1"))

			return tx.Rollback()
		})
		require.ErrorIs(t, err, sql.ErrTxDone)
		db.RequireOnce(t)
		require.Equal(t, "processed", isProcessed(t, db, "e1"), false)
		msg.Nack()

		writeAndAck(t, db, p.next(t))
		db.RequireOnce(t, "e1")
	}))

	testdb.ForEachDialect(t, "returns an error for a nil function", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		p.store(t, "e1")
		require.ErrorNames(t, inbox.InTx(p.next(t).Context(), nil), "function")
		require.Equal(t, "processed", isProcessed(t, db, "e1"), false)
	}))
}
