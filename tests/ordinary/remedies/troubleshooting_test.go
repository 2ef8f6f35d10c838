package remedies_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestTroubleshooting(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "setting one message aside",
		sections: []string{"docs/troubleshooting.md#removing-a-message-by-hand"},
		run:      setOneMessageAsideUntilItsFix,
		want:     "8 effects, 0 repeated, 1 poisoned, then 9 effects, 0 repeated, 1 poisoned",
	}, {
		name:     "recovering poisoned messages",
		sections: []string{"docs/operations.md#dead-letters-from-list-to-requeue"},
		run:      republishPoisonedAfterTheFix,
		want:     "8 effects, 0 repeated, 8 poisoned",
	}, {
		name:     "recovering a message without an id",
		sections: []string{"docs/troubleshooting.md#a-consumer-is-stuck"},
		run:      republishPoisonedWithAnID,
		want:     "9 effects, 0 repeated, 1 poisoned",
	}})

	if servers.Included(t, "nats") {
		follow(t, []remedy{{
			name:     "setting an unreadable message aside",
			sections: []string{"docs/troubleshooting.md#removing-a-message-by-hand"},
			run:      setAnUnreadableMessageAside,
			want:     "not gob",
		}})
	}
}

// lenientGob marks the messages that Watermill's Gob unmarshaler refuses.
type lenientGob struct{}

func (lenientGob) Unmarshal(raw *natsgo.Msg) (*message.Message, error) {
	msg, err := wmnats.GobMarshaler{}.Unmarshal(raw)
	if err != nil {
		msg = message.NewMessage(watermill.NewUUID(), raw.Data)
		msg.Metadata.Set("unreadable", "true")
	}

	return msg, nil
}

// setAnUnreadableMessageAside returns the payload that reaches the poison queue.
func setAnUnreadableMessageAside(t *testing.T, s *shop) string {
	address := servers.Addr(t, "nats")
	topic := "orders_" + watermill.NewULID()

	producer, err := nats.NewDurablePublisher(address)
	running.CloseLater(t, producer, err)
	require.OK(t, producer.Publish(topic, message.NewMessage(watermill.NewUUID(), []byte("not gob"))))

	subscriber, err := nats.NewSubscriber(wmnats.SubscriberConfig{
		URL: address, QueueGroupPrefix: "billing", Unmarshaler: lenientGob{},
		JetStream: wmnats.JetStreamConfig{DurablePrefix: "billing"},
	}, running.Log(t))
	running.CloseLater(t, subscriber, err)

	s.open()
	s.router.AddConsumerHandler("billing", topic, subscriber, func(msg *message.Message) error {
		if msg.Metadata.Get("unreadable") != "" {
			return inbox.Reject(msg.Context(), errors.New("unreadable"))
		}

		return s.charge(msg)
	})
	s.run()
	require.Eventually(t, "the message is poisoned", func() bool { return s.broker.Distinct("poison") > 0 })

	return string(s.broker.On("poison")[0].Payload)
}

func setOneMessageAsideUntilItsFix(_ *testing.T, s *shop) string {
	var fixed atomic.Bool

	harmful := newOrder(-1)

	s.open()
	s.start(func(msg *message.Message) error {
		if msg.UUID == harmful.UUID && !fixed.Load() {
			return inbox.Reject(msg.Context(), errors.New("set aside"))
		}

		return s.charge(msg)
	})
	s.deliver(harmful)
	s.day()
	before := s.summary()

	fixed.Store(true)
	s.deliver(s.broker.On("poison")...)

	return before + ", then " + s.summary()
}

func republishPoisonedAfterTheFix(_ *testing.T, s *shop) string {
	var fixed atomic.Bool

	s.open()
	s.start(func(msg *message.Message) error {
		if !fixed.Load() {
			return errors.New("no such customer")
		}

		return s.charge(msg)
	})
	s.day() // poisons each order twice

	fixed.Store(true)
	s.deliver(s.broker.On("poison")...)

	return s.summary()
}

func republishPoisonedWithAnID(_ *testing.T, s *shop) string {
	anonymous := newOrder(-1)
	anonymous.UUID = ""
	s.expected = []string{"no-event-id"}

	s.open()
	s.start(s.charge)
	s.deliver(anonymous)
	s.day()

	for _, poisoned := range s.broker.On("poison") {
		named := poisoned.Copy()
		named.UUID = watermill.NewUUID()
		s.deliver(named)
	}

	return s.summary()
}
