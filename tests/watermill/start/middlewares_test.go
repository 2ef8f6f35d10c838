package start_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// unusedKeys is Deduplicator's storage, without the goroutine of the default.
type unusedKeys struct{}

func (unusedKeys) IsDuplicate(context.Context, string) (bool, error) { return false, nil }

func TestTheMiddlewaresOfAHandler(t *testing.T) {
	t.Parallel()

	type chain = []message.HandlerMiddleware

	const plain, addHandler, subscriber = "Middleware", "AddHandler", "Subscriber"

	var (
		ack         = middleware.InstantAck
		deduplicate = (&middleware.Deduplicator{Repository: unusedKeys{}}).Middleware
		fixes       = map[string]string{"already-acked": "remove InstantAck", "deduplicator": "remove Deduplicator"}
	)

	for name, c := range map[string]struct {
		mode    string
		chains  func(inboxed message.HandlerMiddleware) (router, handler chain)
		opts    []inbox.Option
		refusal string
	}{
		"InstantAck in front": {
			mode: plain, refusal: "already-acked",
			chains: func(ib message.HandlerMiddleware) (_, _ chain) { return chain{ack, ib}, nil },
		},
		"InstantAck in front of the handler's own inbox": {
			mode: plain, refusal: "already-acked",
			chains: func(ib message.HandlerMiddleware) (_, _ chain) { return chain{ack}, chain{ib} },
		},
		"InstantAck in front of PlainOnly": {
			mode: plain, refusal: "already-acked",
			chains: func(ib message.HandlerMiddleware) (_, _ chain) { return chain{ack, inbox.PlainOnly(ib)}, nil },
		},
		"InstantAck inside": {
			mode:   plain,
			chains: func(ib message.HandlerMiddleware) (_, _ chain) { return chain{ib}, chain{ack} },
		},
		"InstantAck behind the middleware that AddHandler ignores": {
			mode: addHandler, refusal: "already-acked",
			chains: func(ib message.HandlerMiddleware) (_, _ chain) { return chain{ib, ack}, nil },
		},
		"InstantAck behind the middleware that a Subscriber skips": {
			mode: subscriber, refusal: "already-acked",
			chains: func(ib message.HandlerMiddleware) (_, _ chain) { return chain{inbox.PlainOnly(ib), ack}, nil },
		},
		"Deduplicator in front": {
			mode: plain, refusal: "deduplicator",
			chains: func(ib message.HandlerMiddleware) (_, _ chain) { return chain{deduplicate, ib}, nil },
		},
		"Deduplicator inside": {
			mode: plain, refusal: "deduplicator",
			chains: func(ib message.HandlerMiddleware) (_, _ chain) { return chain{ib}, chain{deduplicate} },
		},
		"Deduplicator beside a Subscriber": {
			mode: subscriber, refusal: "deduplicator",
			chains: func(message.HandlerMiddleware) (_, _ chain) { return nil, chain{deduplicate} },
		},
		"both without the inbox": {
			mode:   plain,
			chains: func(message.HandlerMiddleware) (_, _ chain) { return chain{ack, deduplicate}, nil },
		},
		"both beside PlainOnly of another middleware": {
			mode: plain,
			chains: func(message.HandlerMiddleware) (_, _ chain) {
				return chain{ack, deduplicate, inbox.PlainOnly(middleware.Recoverer)}, nil
			},
		},
		"both on an excluded handler": {
			mode: plain, opts: []inbox.Option{inbox.WithoutHandlers("billing")},
			chains: func(ib message.HandlerMiddleware) (_, _ chain) { return chain{ack, deduplicate, ib}, nil },
		},
		"both waived": {
			mode: plain, opts: []inbox.Option{inbox.WithoutWarnings("already-acked", "deduplicator")},
			chains: func(ib message.HandlerMiddleware) (_, _ chain) { return chain{ack, deduplicate, ib}, nil },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, c.opts...)
			ofRouter, ofHandler := c.chains(s.Inbox.Middleware)
			s.router.AddMiddleware(ofRouter...)

			var (
				sub     message.Subscriber = running.NewBroker()
				handler *message.Handler
				err     error
			)

			if c.mode == subscriber {
				sub, err = s.Inbox.Subscriber("billing", sub)
				require.OK(t, err)
			}

			if c.mode == addHandler {
				handler, err = s.Inbox.AddConsumerHandler(s.router, "billing", "orders", sub, s.charge)
				require.OK(t, err)
			} else {
				handler = s.router.AddConsumerHandler("billing", "orders", sub, s.charge)
			}

			handler.AddMiddleware(ofHandler...)

			if c.refusal == "" {
				s.requireStarts(t)
			} else {
				s.requireRefused(t, s.start(t), `handler "billing"`, c.refusal, fixes[c.refusal])
			}
		})
	}
}

// deduplication is a service's own view of the inbox.
type deduplication interface {
	Middleware(h message.HandlerFunc) message.HandlerFunc
}

//go:noinline
func middlewareOf(d deduplication) message.HandlerMiddleware { return d.Middleware }

// selective applies the inbox to some messages only, and counts how often it is applied.
type selective struct {
	inbox *inbox.Inbox
	calls *atomic.Int32
}

func (s selective) Middleware(h message.HandlerFunc) message.HandlerFunc {
	s.calls.Add(1)

	inboxed := s.inbox.Middleware(h)

	return func(msg *message.Message) ([]*message.Message, error) {
		if msg.UUID == "metric" {
			return h(msg)
		}

		return inboxed(msg)
	}
}

func TestAServicesOwnMiddlewareIsNotTheInbox(t *testing.T) {
	t.Parallel()

	s, orders := newService(t), running.NewBroker()
	ofBilling := selective{s.Inbox, new(atomic.Int32)}

	s.router.AddConsumerHandler("billing", "orders", orders, s.charge).AddMiddleware(ofBilling.Middleware)
	s.router.AddConsumerHandler("metrics", "orders", running.NewBroker(), s.charge).
		AddMiddleware(middleware.InstantAck, selective{s.Inbox, new(atomic.Int32)}.Middleware)
	s.requireStarts(t)

	orders.DeliverIDs(t, "e1")
	require.Equal(t, "calls of a sound handler's middleware", ofBilling.calls.Load(), 1)
}

func TestAMiddlewareFromAnInterface(t *testing.T) {
	t.Parallel()

	s := newService(t)
	s.router.AddConsumerHandler("billing", "orders", running.NewBroker(), s.charge).AddMiddleware(middleware.InstantAck, middlewareOf(s.Inbox))
	s.requireRefused(t, s.start(t), `handler "billing"`, "already-acked", "remove InstantAck")

	s = newService(t)
	s.router.AddConsumerHandler("metrics", "orders", running.NewBroker(), s.charge).AddMiddleware(middleware.InstantAck, middlewareOf(middleware.Retry{}))
	s.requireStarts(t)
}

func TestAnotherHandlersMiddlewaresAreNotRefused(t *testing.T) {
	t.Parallel()

	s, orders := newService(t), running.NewBroker()
	s.router.AddConsumerHandler("metrics", "orders", running.NewBroker(), s.charge).AddMiddleware(middleware.InstantAck)
	s.addBilling("orders", orders)
	s.requireStarts(t)

	orders.DeliverIDs(t, "e1")
	s.AwaitEffects(t, "e1")
}

func TestARefusedRouterStartsNoHandler(t *testing.T) {
	t.Parallel()

	s := newService(t)
	sound := make([]*message.Handler, 20) // the router starts its handlers in a random order

	for i := range sound {
		sound[i] = s.router.AddConsumerHandler(fmt.Sprint("sound ", i), "orders", running.NewBroker(), s.charge)
	}

	for _, name := range []string{"billing", "mailer"} {
		s.router.AddConsumerHandler(name, "orders", running.NewBroker(), s.charge).AddMiddleware(middleware.InstantAck, s.Inbox.Middleware)
	}

	require.ErrorNames(t, s.start(t), `handler "billing": `, `handler "mailer": `)

	for _, handler := range sound {
		select {
		case <-handler.Started():
			t.Fatal("a handler has started")
		default:
		}
	}
}

func TestAHandlerThatIsAddedLaterIsChecked(t *testing.T) {
	t.Parallel()

	// The router of a refused handler waits for it in Close, so this router has a short limit.
	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: 1}, nil)
	require.OK(t, err)

	s := newService(t)
	s.router = router
	router.AddPlugin(s.Inbox.Plugin)
	s.addBilling("orders", running.NewBroker())

	go func() { _ = router.Run(context.Background()) }()

	require.Await(t, "the router to run", router.Running())
	t.Cleanup(func() { _ = router.Close() })

	router.AddConsumerHandler("mailer", "orders", running.NewBroker(), s.charge).AddMiddleware(middleware.InstantAck, s.Inbox.Middleware)
	s.requireRefused(t, router.RunHandlers(t.Context()), `handler "mailer"`, "already-acked", "remove InstantAck")
}

// BenchmarkStart shows the cost of each handler: its checks, its first message and its registration.
func BenchmarkStart(b *testing.B) {
	for _, handlers := range []int{100, 1000} {
		b.Run(fmt.Sprint(handlers), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()

				db := testdb.Open(b, testdb.SQLite)
				db.SetMaxOpenConns(1)
				db.SetDuration(b, "Settle", 200*time.Millisecond)

				ib, router := db.New(b), running.NewRouter(b)
				brokers := make([]running.Broker, handlers)

				b.StartTimer()
				router.AddPlugin(ib.Plugin)
				router.AddMiddleware(ib.Middleware)

				for i := range brokers {
					brokers[i] = running.NewBroker()
					router.AddConsumerHandler(fmt.Sprint(i), "orders", brokers[i], func(*message.Message) error { return nil })
				}

				stop := running.Run(b, router)

				for _, broker := range brokers {
					broker.DeliverIDs(b, "e1")
				}

				require.Eventually(b, "all registrations", func() bool {
					return db.Int(b, "SELECT count(*) FROM "+db.Table("inbox_upkeep")+" WHERE duty LIKE 'consumer %'") == handlers
				})
				stop()
			}

			b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*handlers), "µs/handler")
		})
	}
}
