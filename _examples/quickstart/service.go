package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

const (
	ordersTopic   = "orders"
	receiptsTopic = "receipts"
)

// addInbox puts the inbox in front of the router's handlers. It returns the database that they use instead of db.
func addInbox(ctx context.Context, router *message.Router, db *sql.DB, opts ...inbox.Option) (*sql.DB, error) {
	opts = append(opts, inbox.WithRetention(30*24*time.Hour))

	ib, err := inbox.New(db, inbox.SQLite, opts...)
	if err != nil {
		return nil, err
	}

	if err := ib.Migrate(ctx); err != nil {
		return nil, err
	}

	router.AddMiddleware(ib.Middleware)
	router.AddPlugin(ib.Plugin)

	return ib.DB(), nil
}

func addBilling(router *message.Router, db database, sub message.Subscriber, pub message.Publisher) *message.Handler {
	return router.AddHandler("charge_customer", ordersTopic, sub, receiptsTopic, pub, billing{db}.chargeCustomer)
}

// database is the part of *sql.DB that the service uses.
type database interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

type billing struct{ db database }

// chargeCustomer handles an order event: it charges the customer, and returns a receipt for the router to publish.
//
// It contains no code against duplicates, and the table has no unique constraint, so handling an event twice would
// charge the customer twice. The inbox prevents that: it has already inserted the event's id in the same transaction,
// and both are committed together or not at all.
func (b billing) chargeCustomer(msg *message.Message) ([]*message.Message, error) {
	var order orderEvent
	if err := json.Unmarshal(msg.Payload, &order); err != nil {
		return nil, fmt.Errorf("decoding an order: %w", err)
	}

	ctx := msg.Context() // carries the transaction, which inbox.TxFromContext(ctx) would return

	_, err := b.db.ExecContext(ctx, `INSERT INTO charges (source, event_id, customer, cents) VALUES (?, ?, ?, ?)`,
		order.Source, order.ID, order.Customer, order.AmountCents)
	if err != nil {
		return nil, fmt.Errorf("charging %s: %w", order.Customer, err)
	}

	payload, err := json.Marshal(receipt{Source: order.Source, EventID: order.ID})
	if err != nil {
		return nil, err
	}

	return []*message.Message{message.NewMessage(watermill.NewULID(), payload)}, nil
}

// receipt is the message that chargeCustomer returns.
type receipt struct {
	Source  string `json:"source"`
	EventID string `json:"event_id"`
}
