package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// service is a running instance of the shop: a router with two handlers, and a database.
type service struct {
	db     *sql.DB
	router *message.Router
	ended  chan error
}

// startService returns once the router is running.
func startService(ctx context.Context, file string, withInbox bool, b *broker, n *counters) (*service, error) {
	db, err := openDatabase(ctx, file)
	if err != nil {
		return nil, err
	}

	router, err := newRouter(ctx, db, withInbox, b, n)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}

	s := &service{db: db, router: router, ended: make(chan error, 1)}
	go func() { s.ended <- router.Run(context.WithoutCancel(ctx)) }()

	select {
	case <-router.Running():
		return s, nil
	case err := <-s.ended:
		return nil, errors.Join(err, db.Close())
	}
}

func newRouter(ctx context.Context, db *sql.DB, withInbox bool, b *broker, n *counters) (*message.Router, error) {
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}

	router.AddSubscriberDecorators(message.MessageTransformSubscriberDecorator(b.delivered))

	router.AddMiddleware(n.countDeliveries)

	var charging database = plainDB{}

	if withInbox {
		hooks := inbox.Hooks{Duplicate: func(context.Context, inbox.Event) { n.skipped.Add(1) }}

		charging, err = addInbox(ctx, router, db, inbox.WithHooks(hooks), inbox.WithoutHandlers("record_receipt"))
		if err != nil {
			return nil, err
		}
	}

	charge := addBilling(router, charging, b, brokenPublisher{b, n})
	if !withInbox {
		charge.AddMiddleware(plainTx(db))
	}

	charge.AddMiddleware(breakHandlers(n))

	// This handler could belong to another service. It needs no inbox, because the receipt's UUID is the primary key of
	// its table.
	router.AddConsumerHandler("record_receipt", receiptsTopic, b, func(msg *message.Message) error {
		return recordReceipt(msg.Context(), db, msg)
	})

	return router, nil
}

func recordReceipt(ctx context.Context, db *sql.DB, msg *message.Message) error {
	var r receipt
	if err := json.Unmarshal(msg.Payload, &r); err != nil {
		return fmt.Errorf("decoding a receipt: %w", err)
	}

	_, err := db.ExecContext(ctx, `INSERT INTO receipts (uuid, source, event_id) VALUES (?, ?, ?)
		ON CONFLICT (uuid) DO NOTHING`, msg.UUID, r.Source, r.EventID)

	return err
}

// recordRemainingReceipts empties the broker after an interruption. A real broker would keep the receipts that it has
// accepted, but this broker ends with the program.
func recordRemainingReceipts(ctx context.Context, db *sql.DB, b *broker) (err error) {
	for _, sent := range b.remaining() {
		if sent.topic == receiptsTopic {
			err = errors.Join(err, recordReceipt(context.WithoutCancel(ctx), db, sent.msg))
		}
	}

	return err
}

// stop closes the router, which waits for running handlers. Some messages still fail: Watermill cancels the handlers'
// contexts at once, and does not wait for a handler that has only just received its message, which then finds the
// database closed. The broker delivers these messages again.
func (s *service) stop() error {
	return errors.Join(s.router.Close(), <-s.ended, s.db.Close())
}
