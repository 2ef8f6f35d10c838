package main

import (
	"database/sql"
	"encoding/json"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// addBilling adds a handler that only writes to the database, and so runs in the inbox's transaction. Invoices are published at least
// once, so their consumer needs an inbox too. On RabbitMQ, publishing is retried until that consumer has declared its queue.
func addBilling(ib *inbox.Inbox, router *message.Router, orders message.Subscriber, cfg config) error {
	publisher, err := newPublisher(cfg.brokerURL)
	if err != nil {
		return err
	}

	_, err = ib.AddHandler(router, "billing", "orders", orders, "invoices", publisher, billing{ib.DB()}.charge, inbox.WithoutOrder())

	return err
}

type order struct {
	ID       string `json:"order_id"`
	Customer string `json:"customer"`
	Cents    int64  `json:"amount_cents"`
}

// orderIn returns an error if a field is missing: the order would be charged with nothing, and count as processed.
func orderIn(msg *message.Message) (o order, err error) {
	if err := json.Unmarshal(msg.Payload, &o); err != nil {
		return o, err
	}

	if o.ID == "" || o.Cents <= 0 {
		return o, errors.New("an order without order_id or amount_cents")
	}

	return o, nil
}

type invoice struct {
	OrderID string `json:"order_id"`
	Cents   int64  `json:"amount_cents"`
}

type billing struct{ db *sql.DB }

// charge returns an invoice, which is published after the commit.
func (b billing) charge(msg *message.Message) ([]*message.Message, error) {
	ctx := msg.Context()

	o, err := orderIn(msg)
	if err != nil {
		return nil, inbox.Reject(ctx, err) // a dead letter at once, since no further attempt will help
	}

	_, err = b.db.ExecContext(ctx, `INSERT INTO charges (order_id, customer, cents) VALUES ($1, $2, $3)`, o.ID, o.Customer, o.Cents)
	if err != nil {
		return nil, err
	}

	payload, err := json.Marshal(invoice{o.ID, o.Cents})
	if err != nil {
		return nil, err
	}

	return []*message.Message{message.NewMessage(watermill.NewULID(), payload)}, nil
}
