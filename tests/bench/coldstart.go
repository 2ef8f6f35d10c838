package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"

	"github.com/ThreeDotsLabs/watermill/message"
)

// coldStart gives a new router all messages of a backlog at once, as a GoChannel or a large prefetch does. The handler
// makes one INSERT in a transaction, on a pool of 16.
func coldStart(ctx context.Context, b bench) error {
	events := int(30_000 * b.duration.Seconds())

	return b.onCostTables(ctx, func(c costTables) error {
		for _, db := range []*sql.DB{c.db, c.inboxDB} {
			db.SetMaxOpenConns(16)
			db.SetMaxIdleConns(16)
		}

		plain, byHand, withInbox := &burst{events: events}, &burst{events: events}, &burst{events: events}

		_, err := b.compare(ctx, comparison{
			title: fmt.Sprintf("%s, %d messages at once", c.driver, events),
			reset: func(ctx context.Context) error { return execAll(ctx, c.db, `TRUNCATE `+c.schema+`.charges`) },
			variants: []variant{
				{name: "plain", run: func(ctx context.Context, m *meter) error { return plain.run(ctx, m, c.plain(c.insert)) }},
				{name: "hand-written", run: func(ctx context.Context, m *meter) error { return byHand.run(ctx, m, c.byHand(c.insert)) }},
				{name: "inbox", aim: 0.7, run: func(ctx context.Context, m *meter) error {
					ib, err := c.newInbox(ctx)
					if err != nil {
						return err
					}
					defer ib.DB().Close()

					return withInbox.run(ctx, m, byInbox(ib, c.insert))
				}},
			},
		})

		fmt.Printf("  MB of stacks while the messages wait: plain %d, hand-written %d, inbox %d\n", plain.stackMB, byHand.stackMB, withInbox.stackMB)

		return err
	})
}

// burst is a backlog that arrives at once.
type burst struct {
	events  int
	stackMB uint64 // when the last message of the latest run had arrived
}

func (u *burst) run(ctx context.Context, m *meter, h message.HandlerFunc) (err error) {
	source, stop, err := startRouter(ctx, func(router *message.Router, sub message.Subscriber) {
		router.AddConsumerHandler(consumer, topic, sub, func(msg *message.Message) error {
			_, err := h(msg)

			return err
		})
	})
	if err != nil {
		return err
	}
	defer func() { err = firstOf(err, stop()) }()

	var messages []*message.Message
	for _, id := range newIDs(u.events) {
		messages = append(messages, message.NewMessageWithContext(ctx, id, nil))
	}

	runtime.GC() // frees the stacks of the previous run

	if err := m.start(ctx); err != nil {
		return err
	}

	for _, msg := range messages {
		source <- msg
	}

	var stats runtime.MemStats

	runtime.ReadMemStats(&stats)
	u.stackMB = stats.StackInuse / 1e6

	for _, msg := range messages {
		select {
		case <-msg.Acked():
		case <-msg.Nacked():
			return errors.New("a message was nacked")
		}
	}

	return m.stop(ctx, int64(u.events))
}
