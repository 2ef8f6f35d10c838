package publishing_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestAFailedPublishNacks(t *testing.T) {
	t.Parallel()

	onOneDialect(t, "although the returned messages could go out", func(t *testing.T, s *service) {
		source, router := running.NewBroker(), message.NewDefaultRouter(nil)
		s.broker.refuseUntil("a1")

		router.AddMiddleware(s.Inbox.Middleware)
		router.AddHandler("billing", "orders", source, "invoices", s.broker, func(msg *message.Message) ([]*message.Message, error) {
			ctx := msg.Context()

			return []*message.Message{newMessage(ctx, "invoice")}, s.events.Publish("analytics", newMessage(ctx, "a1"))
		})
		running.Run(t, router)

		msg := message.NewMessage("e1", nil)
		source <- msg

		require.Eventually(t, "an answer", msgstate.AnswerOf(msg).IsGiven)
		require.Equal(t, "the message is nacked", msgstate.IsNacked(msg), true)
	})
}
