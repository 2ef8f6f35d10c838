package main

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

const orderingLegend = `
AddHandler, no order  Inbox.AddConsumerHandler with WithoutOrder, behind the preset; a transaction of 4 statements on Inbox.DB
AddHandler, keyed     the same by default: a failed message would hold its key, of which there are 5,000
`

// ordering measures what it costs to keep the order of keys. No handler fails.
func ordering(ctx context.Context, b bench) error {
	err := b.onBacklog(ctx, func(l *backlog, driver string, rtt time.Duration) error {
		ib, err := newInbox(l.db)
		if err != nil {
			return err
		}
		defer ib.DB().Close()

		app, once := application{db: ib.DB(), pool: l.db}, l.checkOnce("bench.charges", 3)
		handler := func(msg *message.Message) error { return placeOrder(msg.Context(), app, msg.UUID) }

		added := func(opts ...inbox.SubscriberOption) func(context.Context, *meter) error {
			return l.consume(l.preset(16), once, func(router *message.Router, sub message.Subscriber) error {
				_, err := ib.AddConsumerHandler(router, consumer, l.topic, sub, handler, opts...)

				return err
			})
		}

		_, err = b.compare(ctx, comparison{title: fmt.Sprintf("%s, %d ms", driver, rtt.Milliseconds()), reset: l.reset, variants: []variant{
			{name: "AddHandler, no order", run: added(inbox.WithoutOrder())},
			{name: "AddHandler, keyed", run: added()},
		}})

		return err
	})

	fmt.Print(orderingLegend)

	return err
}
