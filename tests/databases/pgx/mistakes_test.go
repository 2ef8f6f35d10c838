package pgx_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestHandlersCannotEndTheTransaction(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)
	require.OK(t, s.Handle("e1", func(ctx context.Context) error {
		tx, _ := pgxinbox.TxFromContext(ctx)
		require.OK(t, s.insert(ctx, tx, "before"))
		require.ErrorNames(t, tx.Commit(ctx), "the inbox ends the transaction", "return nil")
		require.ErrorNames(t, tx.Rollback(ctx), "the inbox ends the transaction", "return nil", "an error to roll back")

		var begins pgx.Batch

		begins.BeginTx(pgx.TxOptions{})
		require.ErrorNames(t, tx.SendBatch(ctx, &begins).Close(), "BeginTx")

		return s.insert(ctx, tx, "after")
	}))
	s.RequireOnce(t, "before", "after")
}

func TestTransactionThatIsKeptDoesNotWork(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)

	var (
		kept pgx.Tx
		ctx  context.Context
	)

	require.OK(t, s.Handle("e1", func(handlerCtx context.Context) error {
		kept, _ = pgxinbox.TxFromContext(handlerCtx)
		ctx = context.WithoutCancel(handlerCtx)

		return s.insert(ctx, kept, "e1")
	}))

	requireClosed := func(err error) {
		t.Helper()
		require.ErrorIs(t, err, pgx.ErrTxClosed)
		require.ErrorNames(t, err, "its handler has returned")
	}

	requireClosed(s.insert(ctx, kept, "late"))
	requireClosed(s.copyAll(ctx, kept, "late"))
	requireClosed(kept.QueryRow(ctx, "SELECT 1").Scan(nil))
	requireClosed(kept.SendBatch(ctx, new(pgx.Batch)).Close())

	rows, err := kept.Query(ctx, "SELECT 1")
	rows.Close()
	requireClosed(err)
	requireClosed(rows.Err())
	_, err = kept.Begin(ctx)
	requireClosed(err)
	_, err = kept.Prepare(ctx, "", "SELECT 1")
	requireClosed(err)
	require.Equal(t, "connection", kept.Conn(), nil)

	_, ok := pgxinbox.TxFromContext(ctx)
	require.Equal(t, "a transaction", ok, false)
	s.RequireOnce(t, "e1")
}

// In all of these, the handler returns nil after something has gone wrong.
func TestEventFailsWithTheTransaction(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		goesWrong func(ctx context.Context, tx pgx.Tx) error
		says      string
	}{
		"after a failed statement": {func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "SELECT 1/0")

			return err
		}, "rollback"},
		"after a failed COPY": {func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.CopyFrom(ctx, pgx.Identifier{"pg_catalog", "pg_class"}, []string{"relname"}, pgx.CopyFromFunc(func() ([]any, error) {
				return nil, errUnlucky
			}))

			return err
		}, "rollback"},
		"after a failed statement of a batch": {func(ctx context.Context, tx pgx.Tx) error {
			var batch pgx.Batch

			batch.Queue("SELECT 1/0")

			return tx.SendBatch(ctx, &batch).Close()
		}, "rollback"},
		"while rows are open": {func(ctx context.Context, tx pgx.Tx) error {
			rows, err := tx.Query(ctx, "SELECT generate_series(1, 100000)")
			rows.Next()

			_, busy := tx.Exec(ctx, "SELECT 1")

			return errors.Join(err, busy)
		}, "conn busy"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, 2)
			err := s.Handle("e1", func(ctx context.Context) error {
				tx, _ := pgxinbox.TxFromContext(ctx)
				require.OK(t, s.insert(ctx, tx, "e1"))

				if err := c.goesWrong(ctx, tx); err == nil {
					t.Error("nothing has gone wrong")
				}

				return nil
			})
			require.ErrorNames(t, err, "committing event", c.says)
			s.RequireOnce(t)
			s.requireRecorded(t, 0)

			require.OK(t, s.Handle("e1", func(ctx context.Context) error {
				tx, _ := pgxinbox.TxFromContext(ctx)

				return s.insert(ctx, tx, "e1")
			}))
			s.RequireOnce(t, "e1")
		})
	}
}

// The pool must get its connection back, although database/sql does not expect a panic there.
func TestHandlersMayPanicWhileTheyUseTheConnection(t *testing.T) {
	t.Parallel()

	s := newService(t, 1)

	func() {
		defer func() { require.Equal[any](t, "panic", recover(), errUnlucky) }()

		err := s.Handle("e1", func(ctx context.Context) error {
			tx, _ := pgxinbox.TxFromContext(ctx)

			return errors.Join(s.insert(ctx, tx, "e1"), tx.QueryRow(ctx, "SELECT 1").Scan(panicking{}))
		})
		t.Errorf("the handler has returned: %v", err)
	}()

	s.RequireOnce(t)
	require.OK(t, s.Handle("e1", func(ctx context.Context) error {
		tx, _ := pgxinbox.TxFromContext(ctx)

		return s.insert(ctx, tx, "e1")
	}))
	s.RequireOnce(t, "e1")
}

type panicking struct{}

func (panicking) ScanRow(pgx.Rows) error { panic(errUnlucky) }

func TestCallbacksCannotUseTheTransaction(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)
	err := s.Handle("e1", func(ctx context.Context) error {
		tx, _ := pgxinbox.TxFromContext(ctx)
		_, err := tx.CopyFrom(ctx, s.effects, []string{"event"}, pgx.CopyFromFunc(func() ([]any, error) {
			var event string

			return []any{event}, tx.QueryRow(ctx, "SELECT 'e1'").Scan(&event)
		}))

		return err
	})
	require.ErrorNames(t, err, "in use by another call")
	s.RequireOnce(t)
}

// The statements of a handler that has not noticed must not be committed by themselves.
func TestNothingIsWrittenAfterTheTimeout(t *testing.T) {
	t.Parallel()

	s := newService(t, 2, inbox.WithTxTimeout(2*time.Second))
	err := s.Handle("e1", func(ctx context.Context) error {
		tx, _ := pgxinbox.TxFromContext(ctx)
		late := context.WithoutCancel(ctx)

		rows, err := tx.Query(late, "SELECT generate_series(1, 100000000)") // more than are read until the end
		require.OK(t, err)

		for rows.Next() {
		}

		require.Equal(t, "all rows were read", rows.Err() == nil, false)
		require.Eventually(t, "writing fails", func() bool { return s.insert(late, tx, "e1") != nil })

		return nil
	})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	s.RequireOnce(t)
	s.requireRecorded(t, 0)
}

func TestNothingIsWrittenAfterARollbackByTheHandler(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)
	err := s.Handle("e1", func(ctx context.Context) error {
		tx, _ := pgxinbox.TxFromContext(ctx)
		same, _ := inbox.TxFromContext(ctx)

		require.OK(t, same.Rollback())
		require.ErrorIs(t, s.insert(ctx, tx, "e1"), pgx.ErrTxClosed)

		return nil
	})
	require.ErrorNames(t, err, "the handler ended the transaction itself")
	s.RequireOnce(t)
}

func TestOtherDriversAreRefused(t *testing.T) {
	t.Parallel()

	for _, engine := range []testdb.Engine{testdb.PQ, testdb.SQLite} {
		t.Run(engine.Name, func(t *testing.T) {
			t.Parallel()

			ib := testdb.Open(t, engine).New(t, fixture.Consumer("billing"))
			_, err := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				tx, ok := pgxinbox.TxFromContext(msg.Context())
				require.Equal(t, "a transaction", ok, false)

				_, err := tx.Exec(msg.Context(), "SELECT 1")

				return nil, err
			})(message.NewMessage("e1", nil))
			require.ErrorNames(t, err, "not opened with pgx", "pgxinbox.New")
		})
	}
}
