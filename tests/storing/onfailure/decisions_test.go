package onfailure_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// forEachMode runs fn with messages that are stored first, and with those that are only stored when they fail.
func forEachMode(t *testing.T, sentence string, fn func(t *testing.T, s *station)) {
	t.Helper()

	for _, stores := range []bool{true, false} {
		mode := ", stored on failure"
		if stores {
			mode = ", stored first"
		}

		testdb.ForEachDialect(t, sentence+mode, withStation(func(t *testing.T, s *station) {
			s.stores = stores
			fn(t, s)
		}))
	}
}

// invalidOrder is an error whose method needs a value.
type invalidOrder struct{ field string }

func (o *invalidOrder) Error() string { return o.field }

// watermill 521
func TestHandlerThatDecides(t *testing.T) {
	t.Parallel()

	forEachMode(t, "RetryAfter costs no attempt, and says when the next one is", func(t *testing.T, s *station) {
		const pause = 300 * time.Millisecond

		var last time.Time

		s.opts = []inbox.SubscriberOption{inbox.WithMaxAttempts(1)}
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			if run > 1 && time.Since(last) < pause {
				t.Errorf("run %d is %s after the one before", run, time.Since(last))
			}

			if last = time.Now(); run < 4 {
				return nil, inbox.RetryAfter(msg.Context(), pause, errNoCustomer)
			}

			return nil, nil
		}
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDone(t, "e1", 4)
		s.RequireOnce(t, "e1")
	})

	forEachMode(t, "RetryAfter no time, as without a Retry-After, pauses as after other failures", func(t *testing.T, s *station) {
		const pause = 300 * time.Millisecond

		var last time.Time

		s.opts = []inbox.SubscriberOption{inbox.WithMaxAttempts(1), inbox.WithBackoff(2*pause, 2*pause)}
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			if run > 1 && time.Since(last) < pause {
				t.Errorf("run %d is %s after the one before", run, time.Since(last))
			}

			if last = time.Now(); run < 3 {
				return nil, inbox.RetryAfter(msg.Context(), 0, errNoCustomer)
			}

			return nil, nil
		}
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDone(t, "e1", 3)
	})

	forEachMode(t, "Reject only decides about the call of the handler in which it was called", func(t *testing.T, s *station) {
		s.outer = []message.HandlerMiddleware{middleware.Retry{MaxRetries: 1}.Middleware}
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			switch run {
			case 1:
				return nil, inbox.Reject(msg.Context(), errNoCustomer)
			case 2:
				return nil, errNoCustomer
			default:
				return nil, nil
			}
		}
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDone(t, "e1", 3)
		s.RequireOnce(t, "e1")
	})

	forEachMode(t, "a nil pointer as its error makes a dead letter, and does not end the process", func(t *testing.T, s *station) {
		s.opts = []inbox.SubscriberOption{inbox.WithMaxAttempts(1)}
		s.then = func(int, *message.Message) ([]*message.Message, error) {
			var invalid *invalidOrder

			return nil, invalid
		}
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDeadLetter(t, "invalidOrder")
	})

	forEachMode(t, "RetryAfter a date that is too far away does not retry at once", func(t *testing.T, s *station) {
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			return nil, inbox.RetryAfter(msg.Context(), time.Until(time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)), errNoCustomer)
		}
		s.start(t)
		s.deliver(t, "e1")
		require.Eventually(t, "it waits", func() bool {
			for e, err := range s.inbox.Entries(t.Context(), inbox.Filter{}) {
				return err == nil && time.Until(e.NextAttemptAt) > 100*365*24*time.Hour
			}

			return false
		})
	})

	forEachMode(t, "Reject makes a dead letter at once, which says so", func(t *testing.T, s *station) {
		s.then = func(run int, msg *message.Message) ([]*message.Message, error) {
			if run == 1 {
				return nil, inbox.Reject(msg.Context(), errNoCustomer)
			}

			return nil, nil
		}
		s.start(t)
		s.deliver(t, "bad")

		entry := s.awaitDeadLetter(t)
		require.Equal(t, "runs", s.ran("bad"), 1)
		require.Equal(t, "rejected", entry.Rejected, true)
		require.Equal(t, "last error", entry.LastError, errNoCustomer.Error())

		n, err := s.inbox.Requeue(t.Context(), entry.Key)
		require.OK(t, err)
		require.Equal(t, "requeued", n, 1)
		require.Eventually(t, "it succeeds", func() bool { return len(s.dead(t)) == 0 && s.stored(t) == 0 })
		s.RequireOnce(t, "bad")
	})

	forEachMode(t, "what it has decided is forgotten if it succeeds after all", func(t *testing.T, s *station) {
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			_ = inbox.Reject(msg.Context(), errNoCustomer)

			return nil, nil
		}
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDone(t, "e1", 1)
		require.Equal(t, "dead letters", len(s.dead(t)), 0)
		s.RequireOnce(t, "e1")
	})

	t.Run("RetryAfter and Reject only return the error of a message from elsewhere", func(t *testing.T) {
		t.Parallel()
		require.ErrorIs(t, inbox.RetryAfter(t.Context(), time.Second, errNoCustomer), errNoCustomer)
		require.ErrorIs(t, inbox.Reject(t.Context(), errNoCustomer), errNoCustomer)
	})
}

// watermill 378
func TestDelayedMessages(t *testing.T) {
	t.Parallel()

	const wait = 6 * time.Second // the metadata has whole seconds, and a busy machine needs some until the test has looked

	delayed := func(id string, forms ...string) *message.Message {
		msg := message.NewMessage(id, nil)
		delay.Message(msg, delay.For(wait))

		for _, form := range forms {
			delete(msg.Metadata, form)
		}

		return msg
	}

	forEachMode(t, "are acked at once, and handled when their time has come", func(t *testing.T, s *station) {
		due := make(map[string]time.Time)
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			if early := time.Until(due[msg.UUID]); early > 0 {
				t.Errorf("%s is handled %s early", msg.UUID, early)
			}

			return nil, nil
		}
		s.start(t)

		due["until"], due["for"] = time.Now().Add(wait-time.Second), time.Now().Add(wait)
		require.OK(t, s.broker.Publish(orders, delayed("until", delay.DelayedForKey), delayed("for", delay.DelayedUntilKey)))
		require.Equal(t, "stored messages", s.stored(t), 2)

		stats, err := s.inbox.Stats(t.Context())
		require.OK(t, err)
		require.Equal(t, "waiting for nothing", stats.Consumers, []inbox.ConsumerStats{{Consumer: billing, Received: 2}})
		s.deliver(t, "now")
		require.Eventually(t, "all are handled", func() bool { return s.ran("until") == 1 && s.ran("for") == 1 && s.stored(t) == 0 })
		s.RequireOnce(t, "now", "until", "for")
	})

	testdb.ForEachDialect(t, "with an ordering key hold up the ones after them", withStation(func(t *testing.T, s *station) {
		s.stores = true
		s.opts = []inbox.SubscriberOption{inbox.WithOrderingKey(func(*message.Message) string { return "customer" })}
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			if msg.UUID == "e3" && s.ran("e2") == 0 {
				t.Error("e3 is handled before e2")
			}

			return nil, nil
		}
		s.start(t)
		s.deliver(t, "e1")
		require.OK(t, s.broker.Publish(orders, delayed("e2")))
		s.deliver(t, "e3")
		s.awaitDone(t, "e3", 1)
		s.RequireOnce(t, "e1", "e2", "e3")
	}))

	forEachMode(t, "with a delay that cannot be read are dead letters that name it", func(t *testing.T, s *station) {
		s.start(t)

		msg := message.NewMessage("e1", nil)
		msg.Metadata[delay.DelayedUntilKey] = "tomorrow"

		require.OK(t, s.broker.Publish(orders, msg))
		require.Equal(t, "id", s.awaitDeadLetter(t, delay.DelayedUntilKey).Event.ID, "e1")
	})
}

func TestInTxInsideOfInTx(t *testing.T) {
	t.Parallel()

	for name, opts := range map[string][]inbox.Option{"": nil, ", also in a batch": {inbox.WithBatching(8)}} {
		forEachMode(t, "takes part in its transaction"+name, func(t *testing.T, s *station) {
			s.plain, s.inbox = true, s.New(t, opts...)
			s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
				return nil, inbox.InTx(msg.Context(), func(outer *sql.Tx) error {
					tx, _ := inbox.TxFromContext(msg.Context())
					require.Equal(t, "the transaction is known", tx == outer, true)
					require.Equal(t, "AfterCommit", inbox.AfterCommit(msg.Context(), func(context.Context) {}), true)

					return inbox.InTx(msg.Context(), func(inner *sql.Tx) error {
						require.Equal(t, "the transaction is the same", inner == outer, true)

						return s.WriteEffect(msg.Context(), inner, msg.UUID)
					})
				})
			}
			s.start(t)
			s.deliver(t, "e1")
			s.awaitDone(t, "e1", 1)
			s.RequireOnce(t, "e1")
		})
	}
}

func TestWhatMiddlewaresOutsideDo(t *testing.T) {
	t.Parallel()

	forEachMode(t, "to the metadata is not stored if the handler fails", func(t *testing.T, s *station) {
		s.outer = []message.HandlerMiddleware{running.Before(func(msg *message.Message) error {
			if msg.Metadata.Get("encoding") == "" {
				return errors.New("the metadata is gone")
			}

			delete(msg.Metadata, "encoding")

			return nil
		})}
		s.opts, s.then = []inbox.SubscriberOption{inbox.WithMaxAttempts(3)}, failing(2)
		s.start(t)

		msg := message.NewMessage("e1", nil)
		msg.Metadata.Set("encoding", "gzip")
		require.OK(t, s.broker.Publish(orders, msg))
		s.awaitDone(t, "e1", 2)
		s.RequireOnce(t, "e1")
	})

	forEachMode(t, "after ErrSkip, like calling the handler again, counts if that fails", func(t *testing.T, s *station) {
		s.outer = []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				if _, err := h(msg); err != nil {
					return nil, err
				}

				return h(msg)
			}
		}}
		s.then = func(run int, _ *message.Message) ([]*message.Message, error) {
			return nil, map[int]error{1: inbox.ErrSkip, 2: errNoCustomer}[run]
		}
		s.start(t)
		s.deliver(t, "e1")
		s.awaitDone(t, "e1", 3)
		s.RequireOnce(t, "e1")
	})
}
