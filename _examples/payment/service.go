package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
)

// addCashier adds a handler whose messages are stored first, so that no transaction is open during its calls.
func addCashier(router *message.Router, ib *inbox.Inbox, broker message.Subscriber, c *cashier) error {
	stored, err := ib.Subscriber(consumer, broker,
		inbox.WithConcurrency(concurrency),
		inbox.WithLease(lease),                                 // after a crash, messages wait this long
		inbox.WithBackoff(300*time.Millisecond, 3*time.Second), // much shorter than the default
	)
	if err != nil {
		return err
	}

	handler := router.AddConsumerHandler(consumer, ordersTopic, stored, c.charge)
	handler.AddMiddleware(inbox.RecordErrors) // so that a dead letter shows why its charge failed
	router.AddPlugin(ib.Plugin)

	return nil
}

type order struct {
	Number int `json:"number"`
}

// cashier has the handler and its dependencies.
type cashier struct {
	provider string
	client   *http.Client
	keys     bool
}

// charge handles an order: it charges the card, fetches a receipt, and stores it.
func (c *cashier) charge(msg *message.Message) error {
	ctx := msg.Context() // cancelled if the lease is lost, as another worker has the message then

	event, ok := inbox.EventFromContext(ctx)
	if !ok {
		return errors.New("no inbox in front of this handler")
	}

	var o order
	if err := json.Unmarshal(msg.Payload, &o); err != nil {
		return inbox.Reject(ctx, fmt.Errorf("decoding an order: %w", err)) // it will not get better
	}

	// If a later step fails, the next attempt gets this result, and does not call again.
	charge, err := inbox.Once(ctx, "charge", func(ctx context.Context) ([]byte, error) {
		return c.call(ctx, "/charges", inbox.KeyOf(event).String(), msg.Payload)
	})
	if err != nil {
		return whatNext(ctx, fmt.Errorf("charging for order %d: %w", o.Number, err))
	}

	receiptKey := uuid.NewSHA1(uuid.UUID(inbox.KeyOf(event)), []byte("receipt")) // a key is for one call

	receipt, err := c.call(ctx, "/receipts", receiptKey.String(), msg.Payload)
	if err != nil {
		return whatNext(ctx, fmt.Errorf("the receipt for order %d: %w", o.Number, err))
	}

	return inbox.InTx(ctx, func(tx *sql.Tx) error { // also completes the event
		_, err := tx.ExecContext(ctx, `INSERT INTO receipts (number, charge, receipt) VALUES (?, ?, ?)`, o.Number, charge, receipt)

		return err
	})
}

// whatNext decides what follows an error. It returns err.
func whatNext(ctx context.Context, err error) error {
	if answer, ok := errors.AsType[*statusError](err); ok {
		switch {
		case answer.retryAfter > 0:
			return inbox.RetryAfter(ctx, answer.retryAfter, err) // this attempt does not count
		case answer.status == http.StatusPaymentRequired:
			return inbox.Reject(ctx, err) // a dead letter at once
		}
	}

	return err // retry with backoff, also after a timeout, when the card may have been charged
}
