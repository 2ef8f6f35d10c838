package forgetting_test

// These tests follow the recipes of docs/refused-events.md.

import (
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheRecipesNeverDoubleAnEvent(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "if WithConsumer prefixes the handler's name", func(t *testing.T, db *testdb.DB) {
		prefix := inbox.WithConsumer(func(msg *message.Message) string { return "shop." + message.HandlerNameFromCtx(msg.Context()) })

		broken := newService(t, db, inMemory, prefix)
		stop := broken.start(t, broken.chargeWithoutContext)
		broken.publish(t, "e1")

		letter := broken.awaitLetters(t, 1)[0]

		stop()

		fixed := newService(t, db, inMemory, prefix)
		fixed.topic = broken.topic
		require.OK(t, deliver(t.Context(), letter, "billing", fixed.charge, fixed.Inbox.Middleware))

		returned := fixed.countReturns()
		fixed.start(t, fixed.charge)
		fixed.publish(t, "e1")
		require.Eventually(t, "the redelivery", func() bool { return returned.Load() == 1 })
		db.RequireOnce(t, "e1")

		withWrongName := deliver(t.Context(), letter, letter.Event.Consumer, fixed.charge, fixed.Inbox.Middleware)
		require.ErrorNames(t, withWrongName, `"shop.shop.billing"`)

		withoutInbox := deliver(t.Context(), letter, "billing", fixed.charge)
		require.ErrorNames(t, withoutInbox, `"shop.billing"`)
		db.RequireOnce(t, "e1")
	})

	testdb.ForEach(t, testdb.Servers, "if two handlers have generated an id on core NATS", func(t *testing.T, db *testdb.DB) {
		broken := newService(t, db, onCoreNATS)
		stop := broken.startWithShipping(t, broken.chargeStrictly)
		broken.publish(t, "")

		letters := broken.awaitLetters(t, 2)

		stop()

		fixed := newService(t, db, onCoreNATS)
		fixed.topic = broken.topic
		record := func(msg *message.Message) error {
			return fixed.Write(msg.Context(), message.HandlerNameFromCtx(msg.Context()))
		}
		stop = fixed.startWithShipping(t, record)

		for _, letter := range letters {
			require.ErrorNames(t, republish(t.Context(), fixed.Inbox, fixed.pub, letter.Key), "use deliver")
		}

		stop()

		for _, letter := range letters {
			require.OK(t, deliver(t.Context(), letter, letter.Event.Consumer, record, fixed.Inbox.Middleware))
		}

		db.RequireOnce(t, "billing", "shipping")
		awaitUpkeep(t, db)
		require.Equal(t, "letters", len(testdb.Dead(t, fixed.Inbox)), 0)
	})

	testdb.ForEach(t, testdb.Servers, "if a second handler has handled a message with a generated id", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, onCoreNATS)
		s.router.AddConsumerHandler("shipping", s.topic, s.sub, func(msg *message.Message) error { return s.Write(msg.Context(), "shipping") })
		s.start(t, s.chargeStrictly)
		s.publish(t, "")

		require.ErrorNames(t, republish(t.Context(), s.Inbox, s.pub, s.awaitLetters(t, 1)[0].Key), "use deliver")
		db.RequireOnce(t, "shipping")
	})

	testdb.ForEach(t, testdb.Servers, "if two handlers have the producer's id on core NATS", func(t *testing.T, db *testdb.DB) {
		broken := newService(t, db, onCoreNATS)
		stop := broken.startWithShipping(t, broken.chargeStrictly)
		broken.publish(t, "e1")
		broken.awaitLetters(t, 2)
		stop()

		fixed := newService(t, db, onCoreNATS)
		fixed.topic = broken.topic
		returned := fixed.countReturns()
		fixed.startWithShipping(t, func(msg *message.Message) error {
			return fixed.Write(msg.Context(), message.HandlerNameFromCtx(msg.Context()))
		})

		require.OK(t, republish(t.Context(), fixed.Inbox, fixed.pub))
		require.Eventually(t, "both handlers have both copies", func() bool { return returned.Load() == 4 })
		db.RequireOnce(t, "billing", "shipping")
	})
}

// startWithShipping is start with a second handler on the topic. Both handlers share a connection to core NATS, on which
// the router has subscribed twice before the probe arrives.
func (s *service) startWithShipping(t *testing.T, h message.NoPublishHandlerFunc) (stop func()) {
	t.Helper()

	s.router.AddConsumerHandler("shipping", s.topic, s.sub, h)

	return s.start(t, h)
}

func TestDeliverReportsALetterThatItHasNotHandled(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		fail func(msg *message.Message)
		want string
	}{
		"after a panic":            {func(*message.Message) { panic("no price") }, "no price"},
		"after the handler's nack": {func(msg *message.Message) { msg.Nack() }, "nacked"},
	} {
		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			_, letters := refuse(t, db, inMemory, "e1")
			fixed := newService(t, db, inMemory)

			var calls atomic.Int32

			failing := func(msg *message.Message) error {
				calls.Add(1)

				err := fixed.charge(msg)
				c.fail(msg)

				return err
			}

			require.ErrorNames(t, deliver(t.Context(), letters[0], "billing", failing, fixed.Inbox.Middleware), c.want)
			require.Equal(t, "calls", calls.Load(), 1)
			db.RequireOnce(t)
		})
	}
}
