package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
)

const runKey = "run"

// ordersOf returns the events of a run. Runs with the same ID have the same events.
func ordersOf(cfg config) []orderPlaced {
	orders := make([]orderPlaced, cfg.events)
	for i := range orders {
		orders[i] = orderPlaced{
			Run:         cfg.run,
			OrderID:     fmt.Sprintf("order-%05d", i+1),
			Customer:    fmt.Sprintf("customer-%d", i%7+1),
			AmountCents: int64(990 + 100*(i%13)),
		}
	}

	return orders
}

// publishTwice publishes two messages for each event, in random order, and returns the messages' UUIDs. The two
// messages have different UUIDs, as from an outbox that publishes again after a crash. The inbox recognises the event
// by the metadata event_id and event_source. Without event_source, the topic's name would be the source, and after a
// move to a broker where the topic has another name, the inbox would not recognise the event.
func publishTwice(publisher message.Publisher, topic string, orders []orderPlaced) (messageUUIDs []string, err error) {
	twice := slices.Concat(orders, orders)
	rand.Shuffle(len(twice), func(i, j int) { twice[i], twice[j] = twice[j], twice[i] })

	for _, order := range twice {
		payload, err := json.Marshal(order)
		if err != nil {
			return nil, err
		}

		msg := message.NewMessage(watermill.NewULID(), payload)
		msg.Metadata.Set("event_id", order.Run+"/"+order.OrderID+"/placed") // the order's id alone would not do, as an order has several events
		msg.Metadata.Set("event_source", "web-shop")
		msg.Metadata.Set("event_type", "order_placed")
		msg.Metadata.Set(runKey, order.Run)

		if err := publisher.Publish(topic, msg); err != nil {
			return nil, err
		}

		messageUUIDs = append(messageUUIDs, msg.UUID)
	}

	return messageUUIDs, nil
}

// awaitHandled returns when all messages have been handled. It fails if there is no progress for cfg.patience.
func awaitHandled(ctx context.Context, cfg config, db *sql.DB, messageUUIDs []string) error {
	const interval = 50 * time.Millisecond

	last, since := 0, time.Now()

	for {
		handled, err := countHandled(ctx, db, cfg.run, messageUUIDs)
		if err != nil {
			return err
		}

		if handled == len(messageUUIDs) {
			return nil
		}

		if handled > last {
			last, since = handled, time.Now()
		}

		if time.Since(since) > cfg.patience {
			return fmt.Errorf("%d of %d messages were handled, with no progress for %s", handled, len(messageUUIDs), cfg.patience)
		}

		select {
		case <-time.After(interval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
