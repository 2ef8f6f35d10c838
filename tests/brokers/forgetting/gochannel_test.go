package forgetting_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// measured is a service's own wrapper of a publisher.
type measured struct{ message.Publisher }

func onGoChannel(config gochannel.Config) client {
	return func(*testing.T) (message.Publisher, message.Subscriber) {
		channel := gochannel.NewGoChannel(config, nil)

		return channel, channel
	}
}

// chain is a service whose handler billing publishes to its handler shipping.
type chain struct {
	*service

	billing *message.Handler
	arrived atomic.Int32 // the events of billing
	stop    func()
}

// startChain runs the service. Each call of billing lasts until that handler is stopped.
func startChain(t *testing.T, db *testdb.DB, connect client, returns bool) *chain {
	t.Helper()

	type deliveryKey struct{}

	c := &chain{service: newService(t, db, connect)}
	c.topic = "orders"

	events := fixture.NewPublisher(t, c.Inbox, "events", c.pub)

	c.router.AddPlugin(c.Inbox.Plugin)

	bill := func(msg *message.Message) ([]*message.Message, error) {
		<-msg.Context().Value(deliveryKey{}).(context.Context).Done()

		paid := message.NewMessageWithContext(msg.Context(), "paid "+msg.UUID, nil)
		if returns {
			return message.Messages{paid}, c.Write(msg.Context(), msg.UUID)
		}

		return nil, cmp.Or(c.Write(msg.Context(), msg.UUID), events.Publish("paid", paid))
	}

	if returns {
		c.billing = c.router.AddHandler("billing", c.topic, c.sub, "paid", events, bill)
	} else { // Handler.Stop would close a handler's publisher
		c.billing = c.router.AddConsumerHandler("billing", c.topic, c.sub, fixture.WithoutOutputs(bill))
	}

	c.billing.AddMiddleware(running.Before(func(msg *message.Message) error {
		msg.SetContext(context.WithValue(msg.Context(), deliveryKey{}, msg.Context()))
		c.arrived.Add(1)

		return nil
	}), inbox.FailuresOnly(nil), c.Inbox.Middleware)
	c.router.AddConsumerHandler("shipping", "paid", c.sub, c.charge).
		AddMiddleware(inbox.FailuresOnly(nil), c.Inbox.Middleware)

	c.stop = running.Run(t, c.router)

	return c
}

func TestAChainOnAGoChannelSurvivesAShutdown(t *testing.T) {
	t.Parallel()

	plain := onGoChannel(gochannel.Config{})
	behindWrappers := func(t *testing.T) (message.Publisher, message.Subscriber) {
		pub, sub := wrapped(plain)(t)

		return measured{pub}, sub
	}

	for name, connect := range map[string]client{"by default": plain, "behind wrappers": behindWrappers} {
		for _, returns := range []bool{false, true} {
			testdb.ForEachDialect(t, fmt.Sprint(name, ", with returned messages: ", returns), func(t *testing.T, db *testdb.DB) {
				db.SetDuration(t, "Resend", 300*time.Millisecond)
				db.SetMaxOpenConns(8)

				ids := running.Numbered("e%d", 100)

				first := startChain(t, db, connect, returns)
				first.publish(t, ids...)
				require.Eventually(t, "the burst", func() bool { return int(first.arrived.Load()) == len(ids) })
				first.stop()
				db.RequireOnce(t, ids...)

				startChain(t, db, connect, returns)
				db.AwaitEffects(t, slices.Concat(ids, running.Numbered("paid e%d", len(ids)))...)
			})
		}
	}
}

func TestTheOutputOfAStoppedHandlerReachesALivingGoChannel(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.Default())
	db.SetDuration(t, "Resend", time.Hour)

	c := startChain(t, db, onGoChannel(gochannel.Config{}), false)
	c.publish(t, "e1")
	require.Eventually(t, "the event", func() bool { return c.arrived.Load() == 1 })
	c.billing.Stop()

	db.AwaitEffects(t, "e1", "paid e1")
}

// On the bubble's clock, any wait of the shutdown would show, or would hang.
func TestATestOnAGoChannelClosesAtOnce(t *testing.T) {
	t.Parallel()

	for name, handle := range map[string]func(ctx context.Context) error{
		"after its events":                       succeed,
		"with a handler that awaits its context": func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			synctest.Test(t, func(t *testing.T) {
				db := testdb.Open(t, testdb.SQLite)
				ib, router, channel := fixture.New(t, db).Inbox, running.NewRouter(t), gochannel.NewGoChannel(gochannel.Config{}, nil)
				router.AddPlugin(ib.Plugin)
				router.AddMiddleware(inbox.FailuresOnly(nil), ib.Middleware)

				var isCalled atomic.Bool

				router.AddConsumerHandler("billing", "orders", channel, func(msg *message.Message) error {
					isCalled.Store(true)

					return handle(msg.Context())
				})

				stop := running.Run(t, router)
				require.OK(t, channel.Publish("orders", message.NewMessage("e1", nil)))

				// synctest.Wait alone would also return while the transaction's BEGIN sleeps in SQLite's busy handler.
				require.Eventually(t, "the handler's call", isCalled.Load)
				synctest.Wait()

				began := time.Now()

				stop()
				require.Equal(t, "the time of the shutdown", time.Since(began), 0)
			})
		})
	}
}

func TestAHandlerOnAGoChannelKeepsItsPublishersDeadline(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.Default())
	db.SetDuration(t, "Overtime", time.Hour)

	s := newService(t, db, onGoChannel(gochannel.Config{PreserveContext: true}))
	poisoned := s.addPoisonQueue(t)
	s.start(t, func(msg *message.Message) error {
		<-msg.Context().Done()

		return msg.Context().Err()
	})

	request, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()

	require.OK(t, s.pub.Publish(s.topic, message.NewMessageWithContext(request, "e1", nil)))
	require.Eventually(t, "the poison copy", func() bool { return len(poisoned()) == 1 })
}

// withFields is a context that cannot be compared.
type withFields struct {
	context.Context

	fields map[string]string
}

func TestABatchTakesAnyContext(t *testing.T) {
	t.Parallel()

	s := newService(t, testdb.OpenWithEffects(t, testdb.Default()), onJetStream(), inbox.WithBatching(8))
	s.middlewares = append(s.middlewares, running.Before(func(msg *message.Message) error {
		msg.SetContext(withFields{msg.Context(), map[string]string{"id": msg.UUID}})

		return nil
	}))
	s.start(t, s.charge)
	s.publish(t, "e1")
	s.AwaitEffects(t, "e1")
}
