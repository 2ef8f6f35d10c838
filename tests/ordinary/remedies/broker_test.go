package remedies_test

import (
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
)

// broker records the messages that it accepts.
type broker struct {
	check func(topic string, msg *message.Message) error // may refuse a message; set it before the router runs

	mu     sync.Mutex
	topics map[string][]*message.Message
}

func (b *broker) Publish(topic string, messages ...*message.Message) error {
	for _, msg := range messages {
		if b.check != nil {
			if err := b.check(topic, msg); err != nil {
				return err
			}
		}

		b.add(topic, msg.Copy())
	}

	return nil
}

func (*broker) Close() error { return nil }

func (b *broker) add(topic string, msg *message.Message) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.topics == nil {
		b.topics = make(map[string][]*message.Message)
	}

	b.topics[topic] = append(b.topics[topic], msg)
}

func (b *broker) messages(topic string) []*message.Message {
	b.mu.Lock()
	defer b.mu.Unlock()

	return slices.Clone(b.topics[topic])
}

// distinct counts the messages of a topic as a receiver with an inbox does.
func (b *broker) distinct(topic string) int {
	uuids := message.Messages(b.messages(topic)).IDs()
	slices.Sort(uuids)

	return len(slices.Compact(uuids))
}
