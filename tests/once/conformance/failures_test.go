package conformance_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type codedError struct{ code int }

func (e *codedError) Error() string { return fmt.Sprintf("code %d", e.code) }

// recovered returns the value with which fn panics.
func recovered(fn func()) (value any) {
	defer func() { value = recover() }()
	fn()

	return nil
}

func TestFailure(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "handler error then redelivery runs again", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), failing(db, errors.New("failed"))

		outputs, err := deliver(ib, w.handle, delivery("e1"))
		require.ErrorNames(t, err, "failed")
		require.Equal(t, "outputs", len(outputs), 0)
		db.RequireOnce(t)
		requireRecorded(t, db, 0)

		for range 2 {
			deliverOK(t, ib, w.handle, delivery("e1"))
		}

		w.requireRuns(t, 2)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "handler error is returned unchanged", func(t *testing.T, db *testdb.DB) {
		want := error(&codedError{42})

		_, err := deliver(newInbox(t, db), failing(db, want).handle, delivery("e1"))
		if err != want { //nolint:errorlint // identity is the point
			t.Fatalf("got %v, want the handler's own error value", err)
		}

		var coded *codedError
		if !errors.As(err, &coded) || coded.code != 42 {
			t.Fatalf("errors.As lost the type of %v", err)
		}
	})

	testdb.ForEach(t, testdb.All, "outputs that come with an error are dropped", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)
		h := func(*message.Message) ([]*message.Message, error) {
			return message.Messages{delivery("o1")}, errors.New("failed")
		}

		outputs, err := deliver(ib, h, delivery("e1"))
		require.ErrorNames(t, err, "failed")
		require.Equal(t, "outputs", len(outputs), 0)
		requireStoredOutputs(t, db, 0)
	})

	// watermill 579
	testdb.ForEach(t, testdb.All, "panic rolls back and propagates with its value and redelivery runs", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)
		value := &codedError{42}
		w.then = func(run int, _ *message.Message) ([]*message.Message, error) {
			if run == 1 {
				panic(value)
			}

			return nil, nil
		}

		got := recovered(func() { _, _ = deliver(ib, w.handle, delivery("e1")) })
		if got != any(value) {
			t.Fatalf("recovered %v, want the handler's own value", got)
		}

		requireIdle(t, db)
		db.RequireOnce(t)
		requireRecorded(t, db, 0)

		deliverOK(t, ib, w.handle, delivery("e1"))
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "runtime.Goexit in the handler rolls back and nacks, and redelivery runs", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)
		w.then = func(run int, _ *message.Message) ([]*message.Message, error) {
			if run == 1 {
				runtime.Goexit()
			}

			return nil, nil
		}

		msg := delivery("e1")
		deliverAsync(ib, w.handle, msg)
		require.Await(t, "the nack", msg.Nacked())
		requireIdle(t, db)
		requireRecorded(t, db, 0)

		deliverOK(t, ib, w.handle, delivery("e1"))
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "runtime.Goexit after the commit nacks, and the redelivery is a duplicate", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)
		w.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			inbox.AfterCommit(msg.Context(), func(context.Context) { runtime.Goexit() })

			return message.Messages{delivery("o1")}, nil
		}

		msg := delivery("e1")
		deliverAsync(ib, w.handle, msg)
		require.Await(t, "the nack", msg.Nacked())

		outputs := deliverOK(t, ib, w.handle, delivery("e1"))
		require.Equal(t, "outputs", len(outputs), 1)
		db.RequireOnce(t, "e1")
	})

	// watermill 696, 467
	testdb.ForEach(t, testdb.All, "the message keeps its own context after success, failure and panic", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db, inbox.WithTxTimeout(require.Patience))
		ctx, cancel := context.WithCancel(context.Background())

		defer cancel()

		for id, h := range map[string]message.HandlerFunc{
			"success": newWorker(db).handle,
			"failure": failing(db, errors.New("failed")).handle,
			"panic":   func(*message.Message) ([]*message.Message, error) { panic("oops") },
		} {
			msg := deliveryWith(ctx, id)
			recovered(func() { _, _ = deliver(ib, h, msg) })

			require.Equal(t, id+": the message has its own context", msg.Context() == ctx, true)

			require.OK(t, msg.Context().Err())
		}
	})

	testdb.ForEach(t, testdb.All, "a context that was cancelled before does not stop the transaction", func(t *testing.T, db *testdb.DB) {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()

		msg := deliveryWith(ctx, "e1")

		w := newWorker(db)
		w.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			require.OK(t, msg.Context().Err()) // the handler has its grace period

			return message.Messages{delivery("o1")}, nil
		}

		outputs := deliverOK(t, newInbox(t, db), w.handle, msg)
		require.Equal(t, "outputs", running.UUIDs(outputs), []string{"o1"})
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.All, "a context that is cancelled meanwhile does not end the transaction", func(t *testing.T, db *testdb.DB) {
		ctx, cancel := context.WithCancel(context.Background())

		defer cancel()

		msg := deliveryWith(ctx, "e1")

		h := func(msg *message.Message) ([]*message.Message, error) {
			if err := effect(db, msg.Context()); err != nil {
				return nil, err
			}

			if ctx.Err() == nil {
				cancel()
				<-msg.Context().Done()
			}

			require.OK(t, effectNamed(db, msg.Context(), "after"))

			return nil, nil
		}

		db.SetDuration(t, "Grace", time.Millisecond)
		ib := newInbox(t, db)

		// The handler may have given up, so its event takes effect at the redelivery.
		_, err := deliver(ib, h, msg)
		require.ErrorIs(t, err, context.Canceled)

		deliverOK(t, ib, h, delivery("e1"))
		db.RequireOnce(t, "e1", "after")
	})

	// NServiceBus 5648
	testdb.ForEach(t, testdb.Postgres, "connection dropped during the handler has no effect twice", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)
		w.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			if run > 1 {
				return nil, nil
			}

			tx, _ := inbox.TxFromContext(msg.Context())

			var pid int
			if err := tx.QueryRowContext(msg.Context(), "SELECT pg_backend_pid()").Scan(&pid); err != nil {
				return nil, err
			}

			_, err := db.ExecContext(msg.Context(), "SELECT pg_terminate_backend($1)", pid)
			require.Eventually(t, "the server process is gone", func() bool {
				return db.Int(t, "SELECT count(*) FROM pg_stat_activity WHERE pid = $1", pid) == 0
			})

			return nil, err
		}

		_, err := deliver(ib, w.handle, delivery("e1"))
		if err != nil { // otherwise the inbox has taken it for an outage, and called the handler again
			db.RequireOnce(t)

			_, err = deliver(ib, w.handle, delivery("e1"))
		}

		require.OK(t, err)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.Postgres, "handler that always loses its connection fails soon", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)
		w.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			return nil, execInTx(msg.Context(), "SELECT pg_terminate_backend(pg_backend_pid())")
		}

		failed := deliverAsync(ib, w.handle, delivery("e1"))
		require.Equal(t, "it fails", require.Await(t, "the message", failed).err != nil, true)
		db.RequireOnce(t)
	})
}

func TestSkip(t *testing.T) {
	t.Parallel()

	for name, skip := range map[string]error{
		"ErrSkip":         inbox.ErrSkip,
		"wrapped ErrSkip": fmt.Errorf("not for us: %w", inbox.ErrSkip),
		"joined ErrSkip":  errors.Join(errors.New("not for us"), inbox.ErrSkip),
	} {
		testdb.ForEach(t, testdb.All, name+" acks, records nothing and the next delivery runs", func(t *testing.T, db *testdb.DB) {
			ib, w := newInbox(t, db), newWorker(db)
			w.then = func(run int, _ *message.Message) ([]*message.Message, error) {
				if run == 1 {
					return message.Messages{delivery("dropped")}, skip
				}

				return message.Messages{delivery("kept")}, nil
			}

			outputs := deliverOK(t, ib, w.handle, delivery("e1"))
			require.Equal(t, "outputs", len(outputs), 0)
			requireRecorded(t, db, 0)
			requireStoredOutputs(t, db, 0)
			db.RequireOnce(t)

			outputs = deliverOK(t, ib, w.handle, delivery("e1"))
			require.Equal(t, "outputs", running.UUIDs(outputs), []string{"kept"})
			db.RequireOnce(t, "e1")
		})
	}
}
