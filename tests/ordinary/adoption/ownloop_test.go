package adoption_test

import (
	"context"
	"database/sql"
	"log/slog"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// loop has the names that a router would give to a handler and its topic.
type loop struct{ name, topic string }

type loopKey struct{}

func loopOf(msg *message.Message) loop {
	ctx := msg.Context()
	if l, ok := ctx.Value(loopKey{}).(loop); ok {
		return l
	}

	return loop{message.HandlerNameFromCtx(ctx), message.SubscribeTopicFromCtx(ctx)} // a router's handler
}

func newInboxForLoops(db *sql.DB) (*inbox.Inbox, error) {
	return inbox.New(db, inbox.Postgres,
		inbox.WithConsumer(func(msg *message.Message) string { return loopOf(msg).name }),
		inbox.WithSource(func(msg *message.Message) string { return loopOf(msg).topic }))
}

func (l loop) consume(ctx context.Context, ib *inbox.Inbox, sub message.Subscriber, handle message.NoPublishHandlerFunc) error {
	messages, err := sub.Subscribe(ctx, l.topic)
	if err != nil {
		return err
	}

	handleOnce := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, handle(msg) // handle must not ack: the commit comes after it
	})

	for msg := range messages {
		msg.SetContext(context.WithValue(msg.Context(), loopKey{}, l))

		if _, err := handleOnce(msg); err != nil {
			slog.Error("cannot handle the message", "loop", l.name, "error", err)
			msg.Nack()
		} else {
			msg.Ack()
		}
	}

	return nil
}
