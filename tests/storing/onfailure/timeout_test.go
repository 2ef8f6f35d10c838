package onfailure_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// hangUntilReleased returns a channel on which handlers can hang, and a function that closes it.
func hangUntilReleased() (released <-chan struct{}, release func()) {
	ch := make(chan struct{})

	return ch, sync.OnceFunc(func() { close(ch) })
}

func TestHandlerTimeout(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		plain    bool
		batching int
	}{"before InTx": {true, 1}, "in the middleware": {false, 1}, "with batching": {false, 8}} {
		forEachMode(t, "cancels, fences and counts a handler that hangs "+name, func(t *testing.T, s *station) {
			var failed, returned atomic.Int64

			released, release := hangUntilReleased()
			defer release()

			s.inbox = s.New(t, inbox.WithBatching(c.batching), inbox.WithLogger(watermill.NopLogger{}), inbox.WithHooks(inbox.Hooks{
				Failed: func(_ context.Context, ev inbox.Event, _ error) {
					if ev.ID == "hung" {
						failed.Add(1)
					}
				},
			}))
			s.plain = c.plain
			s.opts = []inbox.SubscriberOption{inbox.WithHandlerTimeout(time.Second), inbox.WithMaxAttempts(2), inbox.WithConcurrency(1)}
			s.outer = []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					outputs, err := h(msg)
					if msg.UUID == "hung" && errors.Is(err, context.DeadlineExceeded) && errors.Is(context.Cause(msg.Context()), context.DeadlineExceeded) {
						returned.Add(1)
					}

					return outputs, err
				}
			}}
			s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
				if msg.UUID == "hung" {
					<-released
				}

				return nil, nil
			}
			broker := running.NewBroker()
			s.startOn(t, broker)
			broker.DeliverIDs(t, "hung", "e1", "e2", "e3")

			require.Eventually(t, "only the hung message is left, and dead", func() bool { return len(s.dead(t)) == 1 && s.stored(t) == 1 })
			require.ErrorNames(t, errors.New(s.dead(t)[0].LastError), "WithHandlerTimeout(1s)")
			require.Equal(t, "attempts", s.dead(t)[0].Attempts, 2)

			release()
			require.Eventually(t, "both attempts fail with the timeout", func() bool { return returned.Load() == 2 })
			require.Equal(t, "calls of the hook Failed", failed.Load(), 2)
			s.RequireOnce(t, "e1", "e2", "e3")
		})
	}

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "spares the other messages of a Batch call that hangs", func(t *testing.T, db *testdb.DB) {
		released, release := hangUntilReleased()
		defer release()

		s := newStation(t, db)
		ids := s.storeBacklog(t, 16)
		db.SetMaxOpenConns(1) // so that batches form

		sub, err := db.New(t, inbox.WithBatching(16), inbox.WithLogger(watermill.NopLogger{})).
			Subscriber(billing, running.NewBroker(), inbox.WithHandlerTimeout(2*time.Second), inbox.WithMaxAttempts(1))
		require.OK(t, err)

		router := message.NewDefaultRouter(watermill.NopLogger{})
		router.AddConsumerHandler(billing, orders, sub, inbox.Batch(func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
			for _, msg := range msgs {
				if msg.UUID == ids[9] {
					<-released
				}

				if err := db.WriteEffect(ctx, tx, msg.UUID); err != nil {
					return err
				}
			}

			return nil
		}))
		running.Run(t, router)

		require.Eventually(t, "only dead letters are left", func() bool { return len(s.dead(t)) == s.stored(t) })
		s.RequireOnce(t, slices.Concat(ids[:9], ids[10:])...)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "bounds abandoned handlers, and goes on when they return", func(t *testing.T, db *testdb.DB) {
		released, release := hangUntilReleased()
		defer release()

		s := newStation(t, db)
		logged := s.captureErrors(t)
		s.plain = true
		s.opts = []inbox.SubscriberOption{inbox.WithHandlerTimeout(500 * time.Millisecond)}
		s.then = func(int, *message.Message) ([]*message.Message, error) {
			<-released

			return nil, nil
		}
		broker := running.NewBroker()
		s.startOn(t, broker)

		ids := running.Numbered("e%d", 100)
		broker.DeliverIDs(t, ids...)
		require.Eventually(t, "the limit is logged", func() bool { return logged("starts no more handlers") == 1 })
		broker.DeliverIDs(t, "late")
		require.Equal(t, "runs beyond the limit", s.ran("late"), 0)

		release()
		s.AwaitOnce(t, append(ids, "late")...)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "goes on after as many timeouts if the handlers honour their context", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.plain = true
		s.opts = []inbox.SubscriberOption{inbox.WithHandlerTimeout(500 * time.Millisecond)}
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			if run == 1 {
				<-msg.Context().Done()
			}

			return nil, msg.Context().Err()
		}
		broker := running.NewBroker()
		s.startOn(t, broker)

		ids := running.Numbered("e%d", 100)
		broker.DeliverIDs(t, ids...)
		s.AwaitOnce(t, ids...)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "must be positive", func(t *testing.T, db *testdb.DB) {
		_, err := db.New(t).Subscriber(billing, running.NewBroker(), inbox.WithHandlerTimeout(0))
		require.ErrorNames(t, err, "WithHandlerTimeout(0s)")
	})
}
