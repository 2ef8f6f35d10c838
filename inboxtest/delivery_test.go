package inboxtest

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/ThreeDotsLabs/watermill/message"
)

func TestASubscriptionEndsWithItsContext(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		broker := &source{messages: make(chan *message.Message)}

		messages, err := broker.Subscribe(ctx, "orders")
		if err != nil {
			t.Fatal(err)
		}

		cancel()
		synctest.Wait()

		select {
		case <-messages:
		default:
			t.Error("the channel is still open, so a router would wait for its CloseTimeout")
		}
	})
}
