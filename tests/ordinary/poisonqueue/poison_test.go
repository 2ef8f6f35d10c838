package poisonqueue_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/components/requestreply"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cqrsinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type order struct{ Number int }

var oneKey = inbox.WithOrderingKey(func(*message.Message) string { return "customer" })

// poisonOnPlainWatermill returns what Watermill's PoisonQueue publishes for a declined order.
func poisonOnPlainWatermill(t *testing.T, uuid string) *message.Message {
	t.Helper()

	topic := newBroker()
	poisonQueue, err := middleware.PoisonQueue(topic, "poison")
	require.OK(t, err)

	orders := running.NewBroker()
	router := running.NewRouter(t)
	router.AddMiddleware(poisonQueue)
	router.AddConsumerHandler("billing", "orders", orders, func(*message.Message) error { return errDeclined })
	running.Run(t, router)
	orders.Deliver(t, newOrder(uuid))

	return topic.await(t, 1)[0]
}

func TestTheCopyEqualsThatOfPoisonQueue(t *testing.T) {
	t.Parallel()

	for name, start := range map[string]func(t *testing.T, s *shop){
		"AddHandler": func(t *testing.T, s *shop) { s.start(t, decline) },
		"a strict order": func(t *testing.T, s *shop) {
			s.start(t, decline, oneKey, inbox.WithStoreOnFailure(), inbox.WithStrictOrder())
		},
		"Subscriber": func(t *testing.T, s *shop) {
			stored, err := s.Inbox.Subscriber("billing", s.orders, s.options()...)
			require.OK(t, err)

			s.router.AddConsumerHandler("billing", "orders", stored, decline)
			running.Run(t, s.router)
		},
		"cqrsinbox": func(t *testing.T, s *shop) {
			processor, err := cqrsinbox.NewEventProcessor(s.Inbox, s.router, cqrs.EventProcessorConfig{
				GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) {
					return "orders", nil
				},
				SubscriberConstructor: func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
					return s.orders, nil
				},
				Marshaler: cqrs.JSONMarshaler{},
			}, s.options()...)
			require.OK(t, err)

			handler := cqrs.NewEventHandler("billing", func(context.Context, *order) error { return errDeclined })
			require.OK(t, processor.AddHandlers(handler))
			running.Run(t, s.router)
		},
	} {
		testdb.ForEach(t, testdb.All, "with "+name, func(t *testing.T, db *testdb.DB) {
			want := poisonOnPlainWatermill(t, watermill.NewUUID())

			s := newShop(t, db)
			start(t, s)
			s.orders.Deliver(t, newOrder(want.UUID))

			got := s.broker.await(t, 1)[0]
			require.Equal(t, "UUID", got.UUID, want.UUID)
			require.Equal(t, "payload", string(got.Payload), string(want.Payload))
			require.Equal(t, "metadata", got.Metadata, want.Metadata)

			testdb.AwaitDead(t, s.Inbox, 1)
			require.Eventually(t, "only the dead letter is on record", func() bool { return db.Count(t, "inbox") == 1 })
		})
	}
}

func TestEachKindOfFailureIsPublished(t *testing.T) {
	t.Parallel()

	badDelay := func(msg *message.Message) { msg.Metadata.Set(delay.DelayedForKey, "soon") }

	for name, c := range map[string]struct {
		handle  message.NoPublishHandlerFunc
		spoil   func(msg *message.Message)
		options []inbox.SubscriberOption
		reason  string
	}{
		"a panic": {reason: "out of range", handle: func(*message.Message) error { panic("out of range") }},
		"Reject": {reason: "declined", handle: func(msg *message.Message) error {
			return inbox.Reject(msg.Context(), errDeclined)
		}},
		"a timeout": {
			reason: "deadline exceeded", options: []inbox.SubscriberOption{inbox.WithHandlerTimeout(100 * time.Millisecond)},
			handle: hang,
		},
		"no id":            {reason: "no event id", spoil: func(msg *message.Message) { msg.UUID = "" }},
		"an invalid delay": {reason: "soon", spoil: badDelay},
		"an invalid delay in a strict order": {
			reason: "soon", spoil: badDelay,
			options: []inbox.SubscriberOption{oneKey, inbox.WithStoreOnFailure(), inbox.WithStrictOrder()},
		},
	} {
		testdb.ForEach(t, testdb.All, name, func(t *testing.T, db *testdb.DB) {
			s := newShop(t, db)
			stop := s.start(t, func(msg *message.Message) error {
				return errors.Join(s.Write(msg.Context(), "charge"), c.handle(msg))
			}, c.options...)

			msg := newOrder(watermill.NewUUID())
			if c.spoil != nil {
				c.spoil(msg)
			}

			s.orders.Deliver(t, msg)
			got := s.broker.await(t, 1)[0]
			stop()

			require.ErrorNames(t, errors.New(got.Metadata[middleware.ReasonForPoisonedKey]), c.reason)
			require.Equal(t, "length of the UUID", len(got.UUID), 36)
			require.Equal(t, "copies", len(s.broker.Messages()), 1)
			require.Equal(t, "effects", len(db.Effects(t)), 0)
		})
	}
}

func TestAHandledEventIsNotPublishedAsFailed(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "after a refused output and a collision", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db)
		stop := s.start(t, func(msg *message.Message) error {
			return s.events.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice", nil))
		}, inbox.WithCollisionDeadLetters())

		s.orders.Deliver(t, newOrder("1"))
		testdb.AwaitDead(t, s.Inbox, 1)
		s.orders.Deliver(t, message.NewMessage("1", []byte("another payload")))
		testdb.AwaitDead(t, s.Inbox, 2)
		stop()

		require.Equal(t, "copies", len(s.broker.Messages()), 0)
		require.Equal(t, "records", db.Count(t, "inbox"), 2)
	})
}

func TestACopyInAnOutageOfTheBroker(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "names its dead letter, and waits unless it is erased", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Resend", 300*time.Millisecond)

		s := newShop(t, db)
		s.broker.FailWith(fixture.ErrBrokerDown)
		s.start(t, decline)

		unpublished := func() []inbox.Entry { return testdb.Entries(t, s.Inbox, inbox.Filter{Unpublished: true}) }

		s.orders.Deliver(t, newOrder("erased"))
		dead := testdb.AwaitDead(t, s.Inbox, 1)[0]
		require.Eventually(t, "the copy is listed", func() bool { return len(unpublished()) == 1 })

		listed := unpublished()[0].Event
		require.Equal(t, "id", listed.ID, "poison copy of erased")
		require.Equal(t, "source", listed.Source, "inbox: dead letter "+dead.Key.String())

		erased, err := s.Inbox.Erase(t.Context(), dead.Key)
		require.OK(t, err)
		require.Equal(t, "erased events", erased, 1)
		require.Equal(t, "saved messages", db.Count(t, "inbox_outputs"), 0)

		request := newOrder("request") // whose copy must not be taken for a reply, which waits for a redelivery
		request.Metadata.Set(requestreply.OperationIDMetadataKey, "1")
		s.orders.Deliver(t, request)
		require.Eventually(t, "the second copy is listed", func() bool { return len(unpublished()) == 1 })

		s.broker.FailWith(nil)
		require.Equal(t, "the published copy", s.broker.await(t, 1)[0].UUID, "request")
		require.Eventually(t, "no message is left", func() bool { return db.Count(t, "inbox_outputs") == 0 })
	})
}

func TestABurstOfDeadLetters(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "reaches a slow broker in order", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db)
		s.start(t, func(msg *message.Message) error { return inbox.Reject(msg.Context(), errDeclined) },
			oneKey, inbox.WithStoreOnFailure())

		ids := running.Numbered("order-%d", 20)

		s.broker.stall = make(chan struct{})
		s.orders.DeliverIDs(t, ids...)
		testdb.AwaitDead(t, s.Inbox, len(ids))
		close(s.broker.stall)

		require.Equal(t, "copies", message.Messages(s.broker.await(t, len(ids))).IDs(), ids)
	})
}

func TestOnlyRequeueRevivesADeadLetter(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "and a second death has a second copy", func(t *testing.T, db *testdb.DB) {
		var calls atomic.Int32

		s := newShop(t, db)
		s.start(t, func(msg *message.Message) error {
			calls.Add(1)

			return decline(msg)
		})

		s.orders.Deliver(t, newOrder("1"))
		s.orders.Deliver(t, s.broker.await(t, 1)[0].Copy()) // as Watermill's requeuer does
		require.Equal(t, "calls", calls.Load(), 2)

		_, err := s.Inbox.Requeue(t.Context(), testdb.AwaitDead(t, s.Inbox, 1)[0].Key)
		require.OK(t, err)
		require.Equal(t, "the second copy", s.broker.await(t, 2)[1].UUID, "1")
	})
}

func TestTheRecipeKeepsTheMiddlewaresForOtherHandlers(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "without a warning", func(t *testing.T, db *testdb.DB) {
		var withDeadline, withoutDeadline atomic.Int32

		handle := func(msg *message.Message) error {
			if _, ok := msg.Context().Deadline(); ok {
				withDeadline.Add(1)
			} else {
				withoutDeadline.Add(1)
			}

			return errDeclined
		}

		s := newShop(t, db)
		parcels := running.NewBroker()
		s.router.AddConsumerHandler("shipping", "parcels", parcels, handle)
		stop := s.start(t, handle)

		parcels.Deliver(t, newOrder("1"))
		s.orders.Deliver(t, newOrder("2"))
		s.broker.await(t, 2)
		stop()

		require.Equal(t, "calls under Retry and Timeout", withDeadline.Load(), 4)
		require.Equal(t, "attempts of the inbox", withoutDeadline.Load(), 2)
		s.Log.RequireWarnings(t, "dead-letter")
	})
}

func TestACopyThatIsTooLargeToSave(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "is logged, and leaves the dead letter", func(t *testing.T, db *testdb.DB) {
		s := newShop(t, db)
		s.start(t, func(msg *message.Message) error { return inbox.Reject(msg.Context(), errDeclined) })

		largest := db.Int(t, "SELECT @@max_allowed_packet") / 16 * 15
		s.orders.Deliver(t, message.NewMessage("1", make([]byte, largest-100)))

		require.Eventually(t, "both lines are logged", func() bool { return len(s.Log.Errors()) >= 2 })
		s.Log.RequireWarnings(t, "oversize-poison-copy", "dead letter")

		_, err := s.Inbox.Discard(t.Context(), testdb.Dead(t, s.Inbox)[0].Key)
		require.OK(t, err)
		require.Equal(t, "stored messages after the discard", db.Count(t, "inbox_payloads"), 0)
	})
}

func TestAWrongPoisonQueueIsRefused(t *testing.T) {
	t.Parallel()

	s := newShop(t, testdb.Open(t, testdb.SQLite))
	other := newShop(t, testdb.Open(t, testdb.SQLite))

	decorated, err := message.MessageTransformPublisherDecorator(func(*message.Message) {})(s.events)
	require.OK(t, err)

	for fix, option := range map[string]inbox.SubscriberOption{
		"pass the result of ib.Publisher": inbox.WithPoisonQueue(s.broker, "poison"),
		"<nil>":                           inbox.WithPoisonQueue(nil, "poison"),
		"without a decorator":             inbox.WithPoisonQueue(decorated, "poison"),
		"this inbox's ib.Publisher":       inbox.WithPoisonQueue(other.events, "poison"),
		"the topic is empty":              inbox.WithPoisonQueue(s.events, ""),
		"choose another topic":            inbox.WithPoisonQueue(s.events, "orders"),
	} {
		_, err := s.Inbox.AddConsumerHandler(s.router, "billing", "orders", s.orders, decline, option)
		require.ErrorNames(t, err, "WithPoisonQueue", fix)
	}

	stored, err := s.Inbox.Subscriber("billing", s.orders, s.options()...)
	require.OK(t, err)

	_, err = stored.Subscribe(t.Context(), "poison")
	require.ErrorNames(t, err, "WithPoisonQueue", "choose another topic")
}

func TestALargeFailureStaysInFlightUntilItIsCompleted(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.Default())
	s := newShop(t, db)

	_, err := s.Inbox.AddConsumerHandler(s.router, "billing", "orders", s.orders, decline, inbox.WithMaxAttempts(1))
	require.OK(t, err)
	running.Run(t, s.router)

	for i, id := range running.Numbered("order%d", 10) {
		s.orders.Deliver(t, message.NewMessage(id, make([]byte, 100_000)))
		require.Equal(t, "dead letters at the ack", db.Int(t, "SELECT count(dead_at) FROM "+db.Table("inbox_payloads")), i+1)
	}
}
