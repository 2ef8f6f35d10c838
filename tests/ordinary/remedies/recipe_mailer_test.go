package remedies_test

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

type sendFunc func(ctx context.Context, order, idempotencyKey string) error

func addMailer(router *message.Router, ib *inbox.Inbox, orders message.Subscriber, send sendFunc) error {
	router.AddMiddleware(inbox.FailuresOnly(nil), inbox.RecordErrors, inbox.PlainOnly(ib.Middleware)) // instead of the guide's line
	router.AddPlugin(ib.Plugin)

	stored, err := ib.Subscriber("mailer", orders, inbox.WithConcurrency(16))
	if err != nil {
		return err
	}

	router.AddConsumerHandler("mailer", "orders", stored, func(msg *message.Message) error {
		event, _ := inbox.EventFromContext(msg.Context())

		_, err := inbox.Once(msg.Context(), "mail", func(ctx context.Context) ([]byte, error) {
			return nil, send(ctx, string(msg.Payload), inbox.KeyOf(event).String())
		})

		return err
	})

	return nil
}
