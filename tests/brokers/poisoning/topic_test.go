package poisoning_test

import (
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAHandlerOnThePoisonTopic(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "keeps a second handler's copy as a collision letter", func(t *testing.T, db *testdb.DB) {
		s, router, topic := fixture.New(t, db), running.NewRouter(t), running.NewPubSub(t)
		orders := map[string]running.Broker{"billing": running.NewBroker(), "mailer": running.NewBroker()}

		queue, err := middleware.PoisonQueue(topic, "poison")
		require.OK(t, err)

		router.AddPlugin(s.Inbox.Plugin)
		router.AddMiddleware(inbox.FailuresOnly(queue), s.Inbox.Middleware)
		router.AddConsumerHandler("alerts", "poison", topic, func(msg *message.Message) error {
			return s.Write(msg.Context(), msg.Metadata.Get(middleware.PoisonedHandlerKey))
		})

		for name, sub := range orders {
			router.AddConsumerHandler(name, "orders", sub, func(*message.Message) error { return errors.New("the order is invalid") })
		}

		running.Run(t, router)

		for _, name := range []string{"billing", "billing", "mailer", "mailer"} {
			orders[name].DeliverIDs(t, "e1")
		}

		db.RequireOnce(t, "billing")
		require.Equal(t, "letters", db.Count(t, "inbox_payloads"), 1)
	})
}
