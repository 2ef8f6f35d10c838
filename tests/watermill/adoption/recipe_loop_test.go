package adoption_test

import (
	"context"
	"database/sql"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

func newBillingInbox(db *sql.DB) (*inbox.Inbox, error) {
	return inbox.New(db, inbox.Postgres,
		inbox.WithConsumer(func(*message.Message) string { return "billing" }),
		inbox.WithSource(func(*message.Message) string { return "orders" }))
}

func consume(ctx context.Context, ib *inbox.Inbox, sub message.Subscriber, handle func(*message.Message) error) error {
	messages, err := sub.Subscribe(ctx, "orders")
	if err != nil {
		return err
	}

	handleOnce := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, handle(msg) // handle must not ack: the commit comes after it
	})

	for msg := range messages {
		if _, err := handleOnce(msg); err != nil {
			msg.Nack()
		} else {
			msg.Ack()
		}
	}

	return nil
}
