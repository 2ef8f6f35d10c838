package msgstate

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

func TestPublishes(t *testing.T) {
	t.Parallel()

	consuming, err := Context("billing", "orders")
	if err != nil {
		t.Fatal(err)
	}

	if Publishes(consuming) || Publishes(t.Context()) {
		t.Errorf("got %t for a consumer handler, and %t outside a router", Publishes(consuming), Publishes(t.Context()))
	}

	for name, c := range map[string]struct {
		topic     string
		publisher message.Publisher
		want      bool
	}{
		"a topic":          {"invoices", gochannel.NewGoChannel(gochannel.Config{}, nil), true},
		"only a publisher": {"", gochannel.NewGoChannel(gochannel.Config{}, nil), true},
		"a nil publisher":  {"", nil, false},
	} {
		got := !c.want
		router := message.NewDefaultRouter(watermill.NopLogger{})
		router.AddHandler("billing", "orders", oneMessage{}, c.topic, c.publisher, func(msg *message.Message) ([]*message.Message, error) {
			got = Publishes(msg.Context())

			return nil, nil
		})

		if err := router.Run(t.Context()); err != nil || got != c.want {
			t.Errorf("%s: got %t, %v", name, got, err)
		}
	}
}

func TestOnlyTheRouterTakesAnOfferedMessage(t *testing.T) {
	t.Parallel()

	for _, topic := range []string{"invoices", ""} {
		passed, dropped := message.NewMessage("passed", nil), message.NewMessage("dropped", nil)
		router := message.NewDefaultRouter(watermill.NopLogger{})
		router.AddHandler("billing", "orders", oneMessage{}, topic, gochannel.NewGoChannel(gochannel.Config{}, nil),
			func(msg *message.Message) ([]*message.Message, error) {
				for _, output := range []*message.Message{passed, dropped} {
					output.SetContext(msg.Context())
					Offer(output, topic)
				}

				return []*message.Message{passed}, nil
			})

		if err := router.Run(t.Context()); err != nil || !IsTaken(passed) || IsTaken(dropped) {
			t.Errorf("topic %q: got %v; taken: %t for the passed message, %t for the dropped message",
				topic, err, IsTaken(passed), IsTaken(dropped))
		}
	}
}
