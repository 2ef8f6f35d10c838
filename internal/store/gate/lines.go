package gate

import (
	"cmp"
	"context"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
)

// LineName identifies the handler whose messages wait in one line for a connection.
type LineName struct{ Handler, Topic string }

// LineOf returns the line for a message's context. The consumer's name serves only outside a router, because
// inbox.WithConsumer can give one handler many names, or many handlers one name.
func LineOf(ctx context.Context, consumer string) LineName {
	handler := cmp.Or(message.HandlerNameFromCtx(ctx), consumer)

	return LineName{Handler: handler, Topic: message.SubscribeTopicFromCtx(ctx)}
}

// OpenLine announces a handler before its first transaction, so that the pool's other handlers leave a place for it.
func (g Gate) OpenLine(name LineName) {
	g.update(func() { g.queue.tidy(g.queue.lineOf(name)) })
}

// ExpectHandler is like OpenLine, for a handler whose name only its first message reveals. The caller passes the
// context of each message to noteArrival.
func (g Gate) ExpectHandler() (noteArrival func(context.Context)) {
	g.queue.expected.Add(1)

	var first sync.Once

	return func(ctx context.Context) {
		first.Do(func() {
			if name := LineOf(ctx, ""); name.Handler != "" {
				g.OpenLine(name)
			}

			g.queue.expected.Add(-1)
		})
	}
}
