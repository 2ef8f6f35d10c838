package pgx_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

var (
	errIncomplete = errors.New("not all rows were copied")
	errUnlucky    = errors.New("failed after the work")
)

func TestWhatHandlersWriteWithPgxIsCommittedWithTheEvent(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)
	work := func(ctx context.Context) error {
		tx, ok := pgxinbox.TxFromContext(ctx)
		if !ok {
			return errors.New("there is no transaction")
		}

		if err := errors.Join(s.insert(ctx, tx, "inserted"), s.copyAll(ctx, tx, "copied 1", "copied 2")); err != nil {
			return err
		}

		var batch pgx.Batch

		batch.Queue("INSERT INTO "+s.effects.Sanitize()+" (event) VALUES ($1)", "in a batch")
		batch.Queue("SELECT count(*) FROM " + s.effects.Sanitize()).QueryRow(func(row pgx.Row) error {
			var n int
			if err := row.Scan(&n); err != nil || n != 4 {
				return fmt.Errorf("the batch sees %d rows, want 4: %w", n, err)
			}

			return nil
		})

		if err := tx.SendBatch(ctx, &batch).Close(); err != nil {
			return err
		}

		// The transaction of database/sql is the same.
		same, _ := inbox.TxFromContext(ctx)
		if _, err := same.ExecContext(ctx, "INSERT INTO "+s.effects.Sanitize()+" (event) VALUES ('with database/sql')"); err != nil {
			return err
		}

		rows, _ := tx.Query(ctx, "SELECT event FROM "+s.effects.Sanitize()+" ORDER BY event")

		events, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if want := []string{"copied 1", "copied 2", "in a batch", "inserted", "with database/sql"}; !slices.Equal(events, want) {
			return fmt.Errorf("the transaction sees %q, want %q: %w", events, want, err)
		}

		return err
	}

	err := s.Handle("e1", func(ctx context.Context) error { return errors.Join(work(ctx), errUnlucky) })
	require.Equal(t, "error", err.Error(), errUnlucky.Error())
	s.RequireOnce(t)
	s.requireRecorded(t, 0)

	for range 2 {
		require.OK(t, s.Handle("e1", work))
	}

	s.RequireOnce(t, "copied 1", "copied 2", "in a batch", "inserted", "with database/sql")
}

func TestPgxWorksInInTxUnderTheMiddleware(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)
	require.OK(t, s.Handle("e1", func(ctx context.Context) error {
		require.ErrorIs(t, inbox.InTx(ctx, s.copies(ctx, "undone", errUnlucky)), errUnlucky)

		return inbox.InTx(ctx, s.copies(ctx, "kept", nil))
	}))
	s.RequireOnce(t, "kept")
}

func TestPgxWorksInInTxOfAStoredMessage(t *testing.T) {
	t.Parallel()

	s := newService(t, 4)
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)

	stored, _ := fixture.Subscribe(t, s.Inbox, broker)
	require.OK(t, broker.Publish("orders", message.NewMessage("e1", nil)))

	msg := require.Await(t, "the stored message", stored)

	_, ok := pgxinbox.TxFromContext(msg.Context())
	require.Equal(t, "a transaction before InTx", ok, false)
	require.OK(t, inbox.InTx(msg.Context(), s.copies(msg.Context(), "e1", nil)))
	msg.Ack()
	s.RequireOnce(t, "e1")
}

// copies returns a function for InTx that writes an effect, and then returns err.
func (s *service) copies(ctx context.Context, event string, err error) func(*sql.Tx) error {
	return func(*sql.Tx) error {
		tx, _ := pgxinbox.TxFromContext(ctx)

		return errors.Join(s.copyAll(ctx, tx, event), err)
	}
}

func TestOneCopyWritesAThousandMessages(t *testing.T) {
	t.Parallel()

	const messages = 1000

	s := newService(t, 1, inbox.WithBatching(messages))

	var (
		calls []int
		busy  = make(chan struct{})
		free  = make(chan struct{})
		all   sync.WaitGroup
		ids   []string
	)

	charge := inbox.Batch(func(ctx context.Context, _ *sql.Tx, msgs []*message.Message) error {
		if calls = append(calls, len(msgs)); len(calls) == 1 { // the others gather behind the first
			close(busy)
			<-free
		}

		tx, _ := pgxinbox.TxFromContext(ctx)

		return s.copyAll(ctx, tx, running.UUIDs(msgs)...)
	})
	handler := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, charge(msg) })

	deliver := func(id string) (waits <-chan struct{}) {
		msg := message.NewMessage(id, nil)
		ctx, waits := running.NotifyWait(msg.Context())
		msg.SetContext(ctx)

		ids = append(ids, id)

		all.Go(func() {
			if _, err := handler(msg); err != nil {
				t.Error(err)
			}
		})

		return waits
	}

	deliver("first")
	require.Await(t, "the first message", busy)

	for i := range messages {
		require.Await(t, "a message to wait", deliver(fmt.Sprint("e", i)))
	}

	close(free)
	all.Wait()
	require.Equal(t, "messages in each call", calls, []int{1, messages})
	s.RequireOnce(t, ids...)
}

func TestSavepoints(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)
	require.OK(t, s.Handle("e1", func(ctx context.Context) error {
		tx, _ := pgxinbox.TxFromContext(ctx)

		err := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
			inner := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
				return errors.Join(s.insert(ctx, tx, "undone"), s.insert(ctx, tx, "\x00"))
			})
			require.ErrorNames(t, inner, "22021") // a character that is not in the repertoire

			return s.insert(ctx, tx, "kept")
		})
		require.OK(t, err)

		undone, err := tx.Begin(ctx)
		require.OK(t, err)

		nested, err := undone.Begin(ctx)
		require.OK(t, err)
		require.OK(t, s.insert(ctx, nested, "undone"))
		require.OK(t, nested.Commit(ctx))
		require.OK(t, undone.Rollback(ctx))
		require.ErrorIs(t, undone.Commit(ctx), pgx.ErrTxClosed)
		require.ErrorIs(t, s.insert(ctx, nested, "undone"), pgx.ErrTxClosed)

		return s.insert(ctx, tx, "after")
	}))
	s.RequireOnce(t, "kept", "after")
}

// metabase 77562, odoo 71395
func TestSavepointsThatFailLeaveNoLockBehind(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)
	require.OK(t, s.Handle("e1", func(ctx context.Context) error {
		tx, _ := pgxinbox.TxFromContext(ctx)
		fail := func() {
			require.ErrorIs(t, pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return errors.Join(s.insert(ctx, tx, "undone"), errUnlucky) }), errUnlucky)
		}
		locks := func() (n int) {
			require.OK(t, tx.QueryRow(ctx, "SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid()").Scan(&n))

			return n
		}

		fail()

		before := locks()

		for range 200 {
			fail()
		}

		require.Equal(t, "locks", locks(), before)

		return nil
	}))
	s.RequireOnce(t)
}

// With a plain pgx.Tx, the rollback of the outer savepoint undoes what is in one that was forgotten.
func TestAForgottenSavepointIsUndoneWithTheOneAroundIt(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)
	require.OK(t, s.Handle("e1", func(ctx context.Context) error {
		tx, _ := pgxinbox.TxFromContext(ctx)
		outer, err := tx.Begin(ctx)
		require.OK(t, err)
		require.OK(t, s.insert(ctx, outer, "undone"))

		again, _ := pgxinbox.TxFromContext(ctx) // as another function of the handler gets it
		forgotten, err := again.Begin(ctx)
		require.OK(t, err)
		require.ErrorNames(t, s.insert(ctx, forgotten, "\x00"), "22021")

		return outer.Rollback(ctx)
	}))
	s.RequireOnce(t)
}

// A router that closes cancels the contexts of its messages, and the inbox commits all the same.
func TestSavepointsEndAfterTheirContext(t *testing.T) {
	t.Parallel()

	s := newService(t, 2)
	require.OK(t, s.Handle("e1", func(ctx context.Context) error {
		tx, _ := pgxinbox.TxFromContext(ctx)

		for event, result := range map[string]error{"kept": nil, "undone": errUnlucky} {
			ctx, cancel := context.WithCancel(ctx)
			err := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
				defer cancel()

				return errors.Join(s.insert(ctx, tx, event), result)
			})
			require.ErrorIs(t, err, result)
		}

		return nil
	}))
	s.RequireOnce(t, "kept")
}
