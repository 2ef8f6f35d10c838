package publishing_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

type offsetKey struct{}

// named is a publisher with the name that a router gives to a broker's client.
type named struct {
	message.Publisher

	name string
}

func (n named) String() string { return n.name }

type kafkaSubscriber struct{ running.Broker }

func (kafkaSubscriber) String() string { return "kafka.Subscriber" }

func TestACopyThatWouldBeSkippedIsRefused(t *testing.T) {
	t.Parallel()

	idFromContext := inbox.WithEventID(func(msg *message.Message) string { return msg.Context().Value(offsetKey{}).(string) })

	for name, c := range map[string]struct {
		topic, client string
		change        func(copied *message.Message)
		options       []inbox.Option
		refused       bool
	}{
		"the same id":          {topic: "orders", refused: true},
		"the same broker":      {topic: "orders", client: "kafka.Publisher", refused: true},
		"only a new UUID":      {topic: "orders", change: func(m *message.Message) { m.UUID = "other" }, refused: true},
		"a new id":             {topic: "orders", change: func(m *message.Message) { m.Metadata.Set("event_id", "e2") }},
		"another topic":        {topic: "archive"},
		"another broker":       {topic: "orders", client: "nats.Publisher"},
		"WithoutTx":            {topic: "orders", change: func(m *message.Message) { m.SetContext(inbox.WithoutTx(m.Context())) }},
		"an id of the context": {topic: "orders", options: []inbox.Option{idFromContext}},
	} {
		onOneDialect(t, name, func(t *testing.T, s *service) {
			s = newServiceWithoutPublisher(t, s.DB, c.options...)

			events := fixture.NewPublisher(t, s.Inbox, "events", named{s.broker, c.client})

			source, router, results := running.NewBroker(), message.NewDefaultRouter(nil), make(chan error, 1)
			router.AddConsumerHandler("billing", "orders", kafkaSubscriber{source}, func(msg *message.Message) error {
				copied := msg.CopyWithContext()
				if c.change != nil {
					c.change(copied)
				}

				results <- events.Publish(c.topic, copied)

				return nil
			}).AddMiddleware(s.Inbox.Middleware)
			running.Run(t, router)

			msg := message.NewMessageWithContext(context.WithValue(t.Context(), offsetKey{}, "7"), "uuid", nil)
			msg.Metadata.Set("event_id", "e1")
			source <- msg

			require.Await(t, "the ack", msg.Acked())

			if c.refused {
				require.ErrorNames(t, <-results, "new id", "duplicate")
				s.Log.RequireOneWarning(t, "copy")
				s.broker.require(t)
			} else {
				require.OK(t, <-results)
				s.broker.require(t, c.topic+":")
			}
		})
	}
}
