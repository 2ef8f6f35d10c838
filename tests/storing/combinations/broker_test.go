package combinations_test

import (
	"context"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// broker serves one Subscribe. It has many messages in flight, and repeats a message until it is acked.
type broker struct {
	ordering.Keyed // follow the protocol of package ordering for each customer

	// postpones, if set, reports whether a nacked message is left to a later step of the history.
	postpones func(id string) bool

	ctx     context.Context
	cancel  context.CancelFunc
	out     chan *message.Message
	sending sync.RWMutex // keeps out open
}

func (b *broker) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	ctx, b.cancel = context.WithCancel(ctx)
	b.ctx, b.out = ctx, make(chan *message.Message)

	context.AfterFunc(ctx, func() {
		b.sending.Lock()
		defer b.sending.Unlock()

		close(b.out)
	})

	return b.out, nil
}

func (b *broker) Close() error {
	b.cancel()

	return nil
}

// inMemory passes for a GoChannel.
type inMemory struct{ *broker }

func (inMemory) String() string { return "gochannel.GoChannel" }

// deliver sends the messages in order, and returns when all are acked.
func (b *broker) deliver(t *testing.T, messages ...*message.Message) {
	t.Helper()

	var (
		unacked sync.WaitGroup
		queues  = make(map[string][]*message.Message)
	)

	for _, msg := range messages {
		if b.Keyed {
			queues[customerOf(msg)] = append(queues[customerOf(msg)], msg)

			continue
		}

		sent := b.send(b.ctx, msg.Copy())

		unacked.Go(func() {
			for !b.awaitAck(sent) && b.ctx.Err() == nil {
				if b.postpones != nil && b.postpones(msg.UUID) {
					return
				}

				sent = b.send(b.ctx, msg.Copy())
			}
		})
	}

	for _, queue := range queues {
		unacked.Go(func() {
			for len(queue) > 0 && b.ctx.Err() == nil {
				queue = b.sendLine(queue)
			}
		})
	}

	acked := make(chan struct{})

	go func() {
		unacked.Wait()
		close(acked)
	}()

	require.Await(t, "the acks", acked)
}

// sendLine sends messages of one key for as long as the inbox asks for the next, and returns the messages that remain unacked.
func (b *broker) sendLine(queue []*message.Message) (remaining []*message.Message) {
	var line []*message.Message

	for ticket, wanted := ordering.Start(customerOf(queue[0])), true; wanted && len(line) < len(queue); {
		msg, next := queue[len(line)].Copy(), make(chan struct{})
		ticket = ticket.Next()
		line = append(line, b.send(ticket.NewContext(b.ctx, msg, sync.OnceFunc(func() { close(next) })), msg))

		select {
		case <-next:
		case <-msg.Acked():
			wanted = false
		case <-msg.Nacked():
			wanted = false
		case <-b.ctx.Done():
			wanted = false
		}
	}

	for i, msg := range line {
		if !b.awaitAck(msg) {
			remaining = append(remaining, queue[i])
		}
	}

	return append(remaining, queue[len(line):]...)
}

func (b *broker) send(ctx context.Context, msg *message.Message) *message.Message {
	b.sending.RLock()
	defer b.sending.RUnlock()

	msg.SetContext(ctx)

	if b.ctx.Err() == nil {
		select {
		case b.out <- msg:
		case <-b.ctx.Done():
		}
	}

	return msg
}

func (b *broker) awaitAck(msg *message.Message) bool {
	select {
	case <-msg.Acked():
		return true
	case <-msg.Nacked():
	case <-b.ctx.Done():
	}

	return false
}
