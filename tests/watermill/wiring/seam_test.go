package wiring_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var sameKey = inbox.WithOrderingKey(func(*message.Message) string { return "ann" })

// forEachMode runs fn with the options for a handler whose messages are stored on failure, and stored first.
func forEachMode(t *testing.T, fn func(t *testing.T, opts ...inbox.SubscriberOption)) {
	t.Helper()

	for name, opts := range map[string][]inbox.SubscriberOption{"stored on failure": nil, "stored first": {sameKey}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fn(t, opts...)
		})
	}
}

func (s *service) auditInTx(msg *message.Message) error {
	return inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.Write(msg.Context(), "audit") })
}

func TestInTxInFrontOfAddHandlerIsRefused(t *testing.T) {
	t.Parallel()

	forEachMode(t, func(t *testing.T, opts ...inbox.SubscriberOption) {
		s := newService(t)
		s.router.AddMiddleware(running.Before(s.auditInTx))
		s.start(t, s.failing(0), append(opts, inbox.WithMaxAttempts(1))...)
		s.deliver(t, "e1")
		s.awaitDeadLetter(t, "InTx was called outside the handler")
		s.RequireOnce(t)
	})
}

func TestInTxInFrontOfTheMiddlewareLosesNoEvent(t *testing.T) {
	t.Parallel()

	for name, opts := range map[string][]inbox.SubscriberOption{
		"stored first": nil, "stored on failure": {inbox.WithStoreOnFailure()}, "ordered": {sameKey},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var fixed atomic.Bool

			s := newService(t)
			s.startStoring(t, s.failing(0), append(opts, inbox.WithMaxAttempts(1)), inbox.RecordErrors, running.Before(func(msg *message.Message) error {
				if fixed.Load() {
					return nil
				}

				return s.auditInTx(msg)
			}), s.Inbox.Middleware)

			s.deliver(t, "e1")
			s.awaitDeadLetter(t, "before its handler ran")
			s.deliver(t, "e2")
			testdb.AwaitDead(t, s.Inbox, 2)
			fixed.Store(true)
			s.requeue(t, testdb.Dead(t, s.Inbox)...)
			s.AwaitOnce(t, "audit", "e1", "e2")
		})
	}
}

func TestInTxAfterAFailedHandlerDoesNotCompleteTheEvent(t *testing.T) {
	t.Parallel()

	s := newService(t)
	s.startStoring(t, s.failing(1), []inbox.SubscriberOption{quickly}, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := h(msg)
			if err != nil {
				err = errors.Join(err, s.auditInTx(msg))
			}

			return outputs, err
		}
	}, s.Inbox.Middleware)
	s.deliver(t, "e1")
	s.AwaitOnce(t, "e1")
}

type sessionKey struct{}

// bindSession keeps the message's context in a value, as a GORM session does.
func bindSession(msg *message.Message) error {
	msg.SetContext(context.WithValue(msg.Context(), sessionKey{}, msg.Context()))

	return nil
}

func sessionOf(msg *message.Message) context.Context {
	return msg.Context().Value(sessionKey{}).(context.Context)
}

func TestContextTakenInFrontOfAddHandlerJoinsTheTransaction(t *testing.T) {
	t.Parallel()

	forEachMode(t, func(t *testing.T, opts ...inbox.SubscriberOption) {
		s := newService(t)
		s.router.AddMiddleware(running.Before(bindSession))
		s.start(t, func(msg *message.Message) error { return s.writeAndFail(sessionOf(msg), msg.UUID, 1) }, opts...)
		s.deliver(t, "e1")
		s.AwaitOnce(t, "e1")
		s.Log.RequireWarnings(t)
	})
}

func TestIdentityChangedInFrontOfAddHandlerGetsAWarning(t *testing.T) {
	t.Parallel()

	tenantAsSource := inbox.WithSource(func(msg *message.Message) string { return fmt.Sprint(msg.Context().Value(tenantKey{})) })

	for name, c := range map[string]struct {
		opts   []inbox.Option
		change func(msg *message.Message)
	}{
		"the id in the metadata": {change: func(msg *message.Message) { msg.Metadata.Set("event_id", "order 7") }},
		"the source in the context": {
			opts:   []inbox.Option{tenantAsSource},
			change: func(msg *message.Message) { msg.SetContext(context.WithValue(msg.Context(), tenantKey{}, "ann")) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			forEachMode(t, func(t *testing.T, opts ...inbox.SubscriberOption) {
				s := newService(t, c.opts...)
				s.router.AddMiddleware(running.Before(func(msg *message.Message) error {
					c.change(msg)

					return nil
				}))
				s.start(t, s.failing(0), opts...)
				s.deliver(t, "e1", "e2")
				s.AwaitOnce(t, "e1", "e2")
				s.Log.RequireOneWarning(t, "WithEventID", "WithSource")
				require.Equal(t, "records under the original id", len(testdb.Entries(t, s.Inbox, inbox.Filter{EventID: "e1"})), 1)
			})
		})
	}
}

func TestHandlerInsideTwoInboxes(t *testing.T) {
	t.Parallel()

	// newServices returns a service whose router picks the tenant's inbox.
	newServices := func(t *testing.T) (s, tenant *service) {
		t.Helper()

		s, tenant = newService(t), newService(t)
		s.router.AddMiddleware(inbox.Pick(func(*message.Message) (*inbox.Inbox, error) { return tenant.Inbox, nil }), running.Before(bindSession))

		return s, tenant
	}

	for name, contextOf := range map[string]func(*message.Message) context.Context{
		"its own context": (*message.Message).Context, "a middleware's context": sessionOf,
	} {
		t.Run("cannot write to the outer transaction with "+name, func(t *testing.T) {
			t.Parallel()

			s, tenant := newServices(t)
			s.start(t, func(msg *message.Message) error { return tenant.Write(contextOf(msg), msg.UUID) }, inbox.WithMaxAttempts(1))
			s.deliver(t, "e1")
			s.awaitDeadLetter(t, "transaction of another inbox")
			tenant.RequireOnce(t)
		})
	}

	t.Run("cannot publish in the outer transaction", func(t *testing.T) {
		t.Parallel()

		s, tenant := newServices(t)
		publisher, err := tenant.Inbox.Publisher("events", running.NewPubSub(t))
		require.OK(t, err)

		s.start(t, func(msg *message.Message) error {
			return publisher.Publish("invoices", message.NewMessageWithContext(msg.Context(), "i1", nil))
		}, inbox.WithMaxAttempts(1))
		s.deliver(t, "e1")
		s.awaitDeadLetter(t, "transaction of another inbox")
	})

	t.Run("can read there, and is retried although a duplicate has passed the outer inbox", func(t *testing.T) {
		t.Parallel()

		s, tenant := newServices(t)
		s.start(t, func(msg *message.Message) error {
			return errors.Join(tenant.Inbox.DB().QueryRowContext(msg.Context(), "SELECT 1").Scan(new(int)), s.failing(1)(msg))
		}, inbox.WithMaxAttempts(1))
		s.deliver(t, "e1")

		letter := s.awaitDeadLetter(t, errBusiness.Error())
		s.deliver(t, "e1")

		s.requeue(t, letter)
		s.AwaitOnce(t, "e1")
	})
}

func TestRequeuedMessageGoesBeforeASuccessorThatWasRunning(t *testing.T) {
	t.Parallel()

	for name, fail := range map[string]func(context.Context) error{
		"RetryAfter": func(ctx context.Context) error { return inbox.RetryAfter(ctx, time.Millisecond, errBusiness) },
		"an error":   func(context.Context) error { return errBusiness },
	} {
		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			var (
				s                 = newServiceOn(t, db)
				started, requeued = make(chan struct{}), make(chan struct{})
				calls             = make(chan string, 100)
			)

			s.startStoring(t, func(msg *message.Message) error {
				calls <- msg.UUID

				switch s.calls.Add(1) {
				case 1:
					return inbox.Reject(msg.Context(), errBusiness)
				case 2:
					close(started)
					<-requeued

					return fail(msg.Context())
				default:
					return nil
				}
			}, []inbox.SubscriberOption{sameKey, quickly})
			s.deliver(t, "placed", "paid")
			require.Await(t, "the successor", started)

			_, err := s.Inbox.Requeue(t.Context(), s.awaitDeadLetter(t, errBusiness.Error()).Key)
			close(requeued)
			require.OK(t, err)
			s.AwaitOnce(t)
			require.Equal(t, "calls", []string{<-calls, <-calls, <-calls, <-calls}, []string{"placed", "paid", "placed", "paid"})
		})
	}
}

// trackedSubscriber lets a test see when the inbox has dropped its last reference.
type trackedSubscriber struct{ message.Subscriber }

func TestStoppedHandlerFreesItsNameAndItsSubscriber(t *testing.T) {
	t.Parallel()

	s := newService(t)
	s.router.AddConsumerHandler("keeps the router running", "idle", s.pubsub, s.failing(0))

	sub := &trackedSubscriber{s.pubsub}
	reference := weak.Make(sub)

	handler, err := s.Inbox.AddConsumerHandler(s.router, "billing", "orders", sub, s.failing(0), inbox.WithMaxAttempts(3))
	require.OK(t, err)
	running.Run(t, s.router)

	// A refused registration must not keep the name either.
	_, err = s.Inbox.AddConsumerHandler(s.router, "billing", "orders", s.pubsub, s.failing(0), inbox.WithMaxAttempts(3))
	require.ErrorNames(t, err, "already exists")

	handler.Stop()
	require.Await(t, "the handler's end", handler.Stopped())

	_, err = s.Inbox.AddConsumerHandler(s.router, "billing", "orders", s.pubsub, s.failing(0), inbox.WithMaxAttempts(5))
	require.OK(t, err)
	require.OK(t, s.router.RunHandlers(t.Context()))
	s.deliver(t, "e1")
	s.AwaitOnce(t, "e1")
	s.Log.RequireWarnings(t)

	require.Eventually(t, "the stopped subscriber is collected", func() bool {
		runtime.GC()

		return reference.Value() == nil
	})
}

func TestHandlerWhoseContextHasEndedGetsNoWarning(t *testing.T) {
	t.Parallel()

	s := newService(t, fixture.Consumer("billing"))
	ctx, shutDown := context.WithCancel(t.Context())

	_, err := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		shutDown()
		<-msg.Context().Done()

		return nil, s.Write(msg.Context(), msg.UUID)
	})(message.NewMessageWithContext(ctx, "e1", nil))
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, "warnings", s.Log.Errors(), nil)
}

func TestBatchInsideAFailedInTxWritesNothing(t *testing.T) {
	t.Parallel()

	var (
		s       = newService(t, inbox.WithBatching(64))
		broker  = running.NewBroker()
		mu      sync.Mutex
		txs     []*sql.Tx
		batched atomic.Bool
		ids     []string
	)

	undone := inbox.Batch(func(ctx context.Context, _ *sql.Tx, _ []*message.Message) error { return s.Write(ctx, "undone") })

	s.router.AddMiddleware(s.Inbox.Middleware)
	s.router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		err := inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			mu.Lock()
			batched.CompareAndSwap(false, slices.Contains(txs, tx))
			txs = append(txs, tx)
			mu.Unlock()

			return errors.Join(undone(msg), errBusiness)
		})
		if !errors.Is(err, errBusiness) {
			return err
		}

		return s.Write(msg.Context(), msg.UUID)
	})
	running.Run(t, s.router)

	require.Eventually(t, "a shared transaction", func() bool {
		first := len(ids)
		for range 40 {
			ids = append(ids, fmt.Sprint("e", len(ids)))
		}

		broker.DeliverIDs(t, ids[first:]...)

		return batched.Load()
	})
	s.RequireOnce(t, ids...)
}
