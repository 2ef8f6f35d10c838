package returns_test

import (
	"maps"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/requestreply"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A custom marshaler's reply looks exactly like this output, so a duplicate must get it again.
func TestAnOutputWithARequestsMetadataIsResent(t *testing.T) {
	t.Parallel()

	s := newService(t)
	s.broker.FailWith(errNoTopic)

	queue, err := middleware.PoisonQueue(new(running.Sink), "poison")
	require.OK(t, err)

	s.router.AddConsumerHandler("billing", "orders", s.orders, func(msg *message.Message) error {
		invoice := message.NewMessageWithContext(msg.Context(), "invoice", nil)
		maps.Copy(invoice.Metadata, msg.Metadata)

		return s.events.Publish("invoices", invoice)
	}).AddMiddleware(inbox.FailuresOnly(queue), s.Inbox.Middleware)
	running.Run(t, s.router)

	countWaiting := func() int { return len(testdb.Entries(t, s.Inbox, inbox.Filter{Unpublished: true})) }

	request := message.NewMessage("e1", nil)
	request.Metadata.Set(requestreply.OperationIDMetadataKey, "operation")

	require.Equal(t, "the ack", deliver(t, s.orders, request), true)
	require.Eventually(t, "the event is listed", func() bool { return countWaiting() == 1 })

	s.broker.FailWith(nil)
	require.Equal(t, "the resent metadata", awaitPublished(t, s.broker, 1).Metadata, request.Metadata)
	require.Eventually(t, "the end of the wait", func() bool { return countWaiting() == 0 })
	require.Equal(t, "messages before the duplicate", len(s.broker.Messages()), 1)

	require.Equal(t, "the duplicate's ack", deliver(t, s.orders, request), true)
	require.Equal(t, "the repeated metadata", awaitPublished(t, s.broker, 2).Metadata, request.Metadata)
	require.Equal(t, "events whose outputs wait after the duplicate", countWaiting(), 0)
}

func TestAReturnedReplySurvivesAFailedResend(t *testing.T) {
	t.Parallel()

	s := newService(t)
	s.broker.FailWith(errNoTopic)

	s.router.AddHandler("billing", "orders", s.orders, "replies", s.events, func(*message.Message) ([]*message.Message, error) {
		reply := message.NewMessage("reply", nil)
		reply.Metadata.Set(requestreply.OperationIDMetadataKey, "an earlier request")
		reply.Metadata.Set(requestreply.HasErrorMetadataKey, "0")

		return []*message.Message{reply}, nil
	}).AddMiddleware(s.Inbox.Middleware)
	running.Run(t, s.router)

	require.Equal(t, "the ack", deliver(t, s.orders, message.NewMessage("e1", nil)), false)
	require.Eventually(t, "two failed resends", func() bool { return s.broker.Calls() >= 3 })

	s.broker.FailWith(nil)
	require.Eventually(t, "the row's end", func() bool { return s.Count(t, "inbox_outputs") == 0 })
	require.Equal(t, "replies", len(s.broker.Messages()), 1)
}
