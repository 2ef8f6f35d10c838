package publishing_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestAFailedPublishNacks(t *testing.T) {
	t.Parallel()

	onOneDialect(t, "although the returned messages could go out", func(t *testing.T, s *service) {
		s.broker.refuseUntil("a1")

		source := s.route(t, s.broker, func(msg *message.Message) ([]*message.Message, error) {
			ctx := msg.Context()

			return []*message.Message{newMessage(ctx, "invoice")}, s.events.Publish("analytics", newMessage(ctx, "a1"))
		})
		require.Equal(t, "acked", deliver(t, source, "e1"), false)
	})
}
