package routed

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
)

func TestLacksPublisher(t *testing.T) {
	t.Parallel()

	consuming, err := Context("billing", "orders")
	if err != nil {
		t.Fatal(err)
	}

	if !LacksPublisher(consuming) || LacksPublisher(t.Context()) {
		t.Errorf("got %t for a consumer handler, and %t outside a router", LacksPublisher(consuming), LacksPublisher(t.Context()))
	}

	lacks := true
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddHandler("billing", "orders", oneMessage{}, "invoices", gochannel.NewGoChannel(gochannel.Config{}, nil),
		func(msg *message.Message) ([]*message.Message, error) {
			lacks = LacksPublisher(msg.Context())

			return nil, nil
		})

	if err := router.Run(t.Context()); err != nil || lacks {
		t.Errorf("got %t, %v for a handler with a publisher", lacks, err)
	}
}

func TestOnlyTheRouterTakesAnOfferedMessage(t *testing.T) {
	t.Parallel()

	passed, dropped := message.NewMessage("passed", nil), message.NewMessage("dropped", nil)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddHandler("billing", "orders", oneMessage{}, "invoices", gochannel.NewGoChannel(gochannel.Config{}, nil),
		func(msg *message.Message) ([]*message.Message, error) {
			for _, output := range []*message.Message{passed, dropped} {
				output.SetContext(msg.Context())
				Offer(output)
			}

			return []*message.Message{passed}, nil
		})

	if err := router.Run(t.Context()); err != nil || !IsTaken(passed) || IsTaken(dropped) {
		t.Errorf("got %v; taken: %t for the passed message, %t for the dropped message", err, IsTaken(passed), IsTaken(dropped))
	}
}
