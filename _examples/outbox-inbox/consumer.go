package main

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// consume charges for orders until ctx ends.
func consume(ctx context.Context, s *setting) (err error) {
	ib, err := inbox.New(s.db, inbox.Postgres,
		inbox.WithTable(s.schema()+".inbox"),
		inbox.WithRetention(30*24*time.Hour),
		inbox.WithTxTimeout(40*time.Second),
		inbox.WithLogger(s.logger),
		// The handler returns invoices. They are written to this service's own outbox, in the handler's transaction.
		inbox.WithOutbox(s.publisherIn),
		inbox.WithHooks(s.hooks()),
	)
	if err != nil {
		return err
	}

	if err := ib.Migrate(ctx); err != nil {
		return err
	}

	b, err := openBroker(ctx, s.config, s.logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()

	r, err := message.NewRouter(message.RouterConfig{}, s.logger)
	if err != nil {
		return err
	}

	// Messages that fail are retried with backoff, and do not hold up the others.
	_, err = ib.AddHandler(r, "billing", s.ordersTopic(), b.subscriber, invoicesTopic, noPublisher{}, s.chargeOrder,
		inbox.WithoutOrder())
	if err != nil {
		return err
	}

	r.AddPlugin(ib.Plugin)

	return runRouter(ctx, r, s)
}

// chargeOrder inserts a row into a table without a unique constraint, so handling an event twice would charge the
// customer twice.
func (s *setting) chargeOrder(msg *message.Message) ([]*message.Message, error) {
	var order orderPlaced
	if err := json.Unmarshal(msg.Payload, &order); err != nil {
		return nil, inbox.Reject(msg.Context(), err) // a dead letter at once, since no further attempt will help
	}

	if order.OrderID == "" || order.AmountCents <= 0 { // it would be charged with nothing, and count as processed
		return nil, inbox.Reject(msg.Context(), errors.New("an order without order_id or amount_cents"))
	}

	tx, ok := inbox.TxFromContext(msg.Context())
	if !ok {
		return nil, errors.New("no inbox in front of this handler")
	}

	_, err := tx.ExecContext(msg.Context(), s.query(`INSERT INTO {schema}.charges (order_id, customer, cents) VALUES ($1, $2, $3)`),
		order.OrderID, order.Customer, order.AmountCents)
	if err != nil {
		return nil, err
	}

	invoice := message.NewMessage(watermill.NewULID(), msg.Payload)
	invoice.Metadata.Set("event_source", "billing")
	invoice.Metadata.Set("event_type", "invoice_issued")

	return []*message.Message{invoice}, nil
}

// noPublisher is the router's publisher. With WithOutbox, the inbox leaves nothing for the router to publish.
type noPublisher struct{}

func (noPublisher) Publish(string, ...*message.Message) error {
	return errors.New("a message bypassed the outbox")
}

func (noPublisher) Close() error { return nil }
