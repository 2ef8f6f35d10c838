package main

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
)

// broker is Watermill's in-memory Pub/Sub, made to behave like a real broker: it stays when a router is closed, and the
// next router gets the messages that were not acked.
type broker struct {
	channel *gochannel.GoChannel

	mu      sync.Mutex
	last    int
	unacked map[int]*sentMessage
	acked   int
}

type sentMessage struct {
	number int
	topic  string
	msg    *message.Message
	latest *message.Message // the copy that the router received last; nil if there is none yet
}

const numberKey = "broker_message_number"

func newBroker() *broker {
	return &broker{
		channel: gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{}),
		unacked: make(map[int]*sentMessage),
	}
}

func (b *broker) Publish(topic string, messages ...*message.Message) error {
	for _, msg := range messages {
		sent := b.keep(topic, msg.Copy())

		if err := b.channel.Publish(topic, sent.msg); err != nil {
			return err
		}
	}

	return nil
}

func (b *broker) keep(topic string, msg *message.Message) *sentMessage {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.last++
	msg.Metadata.Set(numberKey, strconv.Itoa(b.last))
	b.unacked[b.last] = &sentMessage{number: b.last, topic: topic, msg: msg}

	return b.unacked[b.last]
}

func (b *broker) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	return b.channel.Subscribe(ctx, topic)
}

// Close does nothing. A router closes its publishers and subscribers, but the next router needs this one.
func (b *broker) Close() error { return nil }

func (b *broker) shutDown() error { return b.channel.Close() }

// delivered is called with each message that the router receives.
func (b *broker) delivered(msg *message.Message) {
	number, err := strconv.Atoi(msg.Metadata.Get(numberKey))
	if err != nil {
		return
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	if sent, ok := b.unacked[number]; ok {
		sent.latest = msg
	}
}

// progress returns how many messages have been acked so far, and how many have not.
func (b *broker) progress() (acked, unacked int) {
	b.mu.Lock()
	defer b.mu.Unlock()

	for number, sent := range b.unacked {
		if sent.latest != nil && isAcked(sent.latest) {
			delete(b.unacked, number)
			b.acked++
		}
	}

	return b.acked, len(b.unacked)
}

func isAcked(msg *message.Message) bool {
	select {
	case <-msg.Acked():
		return true
	default:
		return false
	}
}

// remaining returns the unacked messages in their order.
func (b *broker) remaining() []*sentMessage {
	b.progress()

	b.mu.Lock()
	defer b.mu.Unlock()

	return slices.SortedFunc(maps.Values(b.unacked), func(x, y *sentMessage) int { return cmp.Compare(x.number, y.number) })
}

// redeliver publishes all unacked messages again. Call it when the old router has stopped and the new one is running.
func (b *broker) redeliver() error {
	for _, sent := range b.remaining() {
		if err := b.channel.Publish(sent.topic, sent.msg); err != nil {
			return err
		}
	}

	return nil
}
