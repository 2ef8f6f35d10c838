package returns_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestAStoppedFanOutLosesNoEvent(t *testing.T) {
	t.Parallel()

	for name, result := range map[string]error{
		"a handler that returns its context's error gets a poison copy": context.Canceled,
		"a handler that returns nil commits":                            nil,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s, poisoned, began := newService(t), new(running.Sink), make(chan struct{}, 1)

			fanOut, err := gochannel.NewFanOut(s.orders, watermill.NopLogger{})
			require.OK(t, err)
			fanOut.AddSubscription("orders")

			queue, err := middleware.PoisonQueue(poisoned, "poison")
			require.OK(t, err)

			s.router.AddConsumerHandler("billing", "orders", fanOut, func(msg *message.Message) error {
				began <- struct{}{}

				<-msg.Context().Done()

				return result
			}).AddMiddleware(inbox.FailuresOnly(queue), s.Inbox.Middleware)
			stop := running.Run(t, s.router)

			ended := running.Go(func() error { return fanOut.Run(t.Context()) })
			require.Await(t, "the FanOut's start", fanOut.Running())
			require.Equal(t, "the FanOut's ack", deliver(t, s.orders, message.NewMessage("e1", nil)), true)
			require.Await(t, "the handler", began)

			stop()
			require.OK(t, require.Await(t, "the FanOut's end", ended))

			if result == nil {
				require.Eventually(t, "the record", func() bool { return s.Count(t, "inbox") == 1 })

				return
			}

			require.Equal(t, "the poison copy", awaitPublished(t, poisoned, 1).UUID, "e1")
			require.Equal(t, "records", s.Count(t, "inbox"), 0)
		})
	}
}
