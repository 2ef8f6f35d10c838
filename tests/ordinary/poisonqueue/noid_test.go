package poisonqueue_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheLineForAMessageWithoutAnIDSaysHowToGetPastIt(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.Default())

	deploy := func(poisonQueue message.HandlerMiddleware) (*fixture.Service, running.Broker) {
		s, router, orders := fixture.New(t, db), running.NewRouter(t), running.NewBroker()

		router.AddMiddleware(inbox.FailuresOnly(poisonQueue), s.Inbox.Middleware)
		router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error { return s.Write(msg.Context(), msg.UUID) })
		running.Run(t, router)

		return s, orders
	}

	s, orders := deploy(nil)
	stray := newOrder("")
	orders <- stray

	require.Await(t, "the nack, after which a queue delivers the same message again", stray.Nacked())
	s.Log.RequireWarnings(t, "no-event-id")

	line := s.Log.Errors()[0]
	fix := fmt.Sprint(line.Fields["fix"])
	require.Equal(t, line.Msg+": names the risk", strings.Contains(line.Msg, "block its queue"), true)
	require.Equal(t, fix+": names the remedy", strings.Contains(fix, "PoisonQueue before ib.Middleware"), true)

	poison := newBroker()

	poisonQueue, err := middleware.PoisonQueue(poison, "poison")
	require.OK(t, err)

	_, orders = deploy(poisonQueue)
	orders.Deliver(t, newOrder(""))
	orders.Deliver(t, newOrder("e1"))

	require.Equal(t, "poisoned", poison.UUIDs(), []string{""})
	db.RequireOnce(t, "e1")
}
