package main

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

// broker is an in-memory [message.Subscriber]. It sends a new message whenever one is acked, until it has sent as many
// as it was told to. It costs little: one goroutine per subscription, which waits for acks in the order of the
// messages.
type broker struct {
	flight   int // most unacked messages of one subscription
	messages int64

	handed, acked atomic.Int64
	drained       chan struct{} // closed when the last message is acked
	failed        chan error

	close         sync.Once
	closing       chan struct{}
	subscriptions sync.WaitGroup
}

func newBroker(flight int, messages int64) *broker {
	return &broker{
		flight: flight, messages: messages,
		drained: make(chan struct{}), failed: make(chan error, 1), closing: make(chan struct{}),
	}
}

// Subscribe adds a subscription. All subscriptions share the messages.
func (b *broker) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	out := make(chan *message.Message, b.flight)

	b.subscriptions.Go(func() {
		defer close(out)

		if err := b.deliver(ctx, out); err != nil {
			select {
			case b.failed <- err:
			default: // another subscription failed first
			}
		}

		<-b.closing
	})

	return out, nil
}

func (b *broker) deliver(ctx context.Context, out chan<- *message.Message) error {
	var unacked []*message.Message

	for {
		for len(unacked) < b.flight && b.handed.Add(1) <= b.messages {
			msg := message.NewMessage(watermill.NewUUID(), []byte(payload))
			msg.SetContext(ctx)
			out <- msg // never blocks, because the buffer has room for all unacked messages

			unacked = append(unacked, msg)
		}

		if len(unacked) == 0 {
			return nil
		}

		select {
		case <-unacked[0].Acked():
		case <-unacked[0].Nacked():
			return errors.New("a message was nacked")
		case <-b.closing:
			return nil
		}

		unacked = unacked[1:]

		if b.acked.Add(1) == b.messages {
			close(b.drained)
		}
	}
}

// await waits until reached is closed. It returns an error if messages are nacked before.
func (b *broker) await(ctx context.Context, reached <-chan struct{}) error {
	select {
	case <-reached:
		return nil
	case err := <-b.failed:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (b *broker) Close() error {
	b.close.Do(func() { close(b.closing) })
	b.subscriptions.Wait()

	return nil
}
