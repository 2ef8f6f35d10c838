package main

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
)

const publishingLegend = `
no message         one INSERT through Inbox.DB, behind a router
Publisher, kept    the same, and a message through Inbox.Publisher; the inbox deletes no published message during the run
Publisher          the same with the deletion, as users have it
returned, kept     the handler returns its message instead
returned           the same with the deletion

The broker costs nothing, so the deletion has its largest share. The pool has 16 connections.
`

// forgettingAim is the lowest acceptable ratio of a publishing handler's rate with and without the deletion of its messages.
const forgettingAim = 0.95

// publishing measures what it costs to store a handler's messages, and to delete them once they are published.
func publishing(ctx context.Context, b bench) error {
	var aims strings.Builder

	for _, driver := range b.drivers {
		for _, rtt := range b.rtts {
			if err := b.comparePublishing(ctx, driver, rtt, &aims); err != nil {
				return err
			}
		}
	}

	fmt.Printf("%s\n%s", publishingLegend, &aims)

	return nil
}

func (b bench) comparePublishing(ctx context.Context, driver string, rtt time.Duration, aims *strings.Builder) error {
	db, err := b.openRemote(driver, rtt)
	if err != nil {
		return err
	}
	defer db.Close()

	if _, err := newHandlers(ctx, db); err != nil { // creates the tables
		return err
	}

	for _, flight := range b.flights {
		run := func(h publishingHandler) func(context.Context, *meter) error {
			return func(ctx context.Context, m *meter) error { return h.run(ctx, m, db, flight, b.duration) }
		}

		const sentKept, returnedKept = 1, 3

		c := comparison{
			title: fmt.Sprintf("%s, %d in flight, %d ms", driver, flight, rtt.Milliseconds()),
			reset: func(ctx context.Context) error {
				return execAll(ctx, db, `TRUNCATE bench.charges`, `TRUNCATE bench.inbox`, `TRUNCATE bench.inbox_outputs`)
			},
			variants: []variant{
				{name: "no message", run: run(publishingHandler{})},
				{name: "Publisher, kept", run: run(publishingHandler{sends: true, keeps: true})},
				{name: "Publisher", run: run(publishingHandler{sends: true}), baseline: sentKept, aim: forgettingAim},
				{name: "returned, kept", run: run(publishingHandler{returns: true, keeps: true})},
				{name: "returned", run: run(publishingHandler{returns: true}), baseline: returnedKept, aim: forgettingAim},
			},
		}

		samples, err := b.compare(ctx, c)
		if err != nil {
			return err
		}

		aims.WriteString(c.aims(samples))
	}

	return nil
}

// publishingHandler inserts a row, and may publish a message.
type publishingHandler struct {
	sends, returns bool
	keeps          bool // published messages are deleted only after the run
}

// run has a new inbox, whose publisher is closed at the end, so that no deletion falls into the next run.
func (h publishingHandler) run(ctx context.Context, m *meter, db *sql.DB, flight int, duration time.Duration) (err error) {
	if h.keeps {
		defer timing.Set(db, func(d *timing.Durations) { d.Forget = time.Hour })()
	}

	ib, err := newInbox(db)
	if err != nil {
		return err
	}
	defer ib.DB().Close()

	events, err := ib.Publisher("events", discardingPublisher{})
	if err != nil {
		return err
	}
	defer func() { err = firstOf(err, events.Close()) }()

	handler := h.on(ib, events, chargeOn(db))

	messages, stop, err := startRouter(ctx, func(router *message.Router, sub message.Subscriber) {
		router.AddHandler(consumer, topic, sub, "paid", events, handler)
	})
	if err != nil {
		return err
	}

	return firstOf(each(flight, duration, messages.deliver)(ctx, m), stop())
}

func (h publishingHandler) on(ib *inbox.Inbox, events message.Publisher, charge func(context.Context, dbtx, string) error) message.HandlerFunc {
	return ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		if err := charge(msg.Context(), ib.DB(), msg.UUID); err != nil || !h.sends && !h.returns {
			return nil, err
		}

		output := message.NewMessageWithContext(msg.Context(), msg.UUID, []byte(payload))
		if h.returns {
			return []*message.Message{output}, nil
		}

		return nil, events.Publish("paid", output)
	})
}

type discardingPublisher struct{}

func (discardingPublisher) Publish(string, ...*message.Message) error { return nil }

func (discardingPublisher) Close() error { return nil }
