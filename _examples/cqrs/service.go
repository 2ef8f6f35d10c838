package main

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

type (
	placeOrder  struct{ Order string }
	orderPlaced struct{ Order string }
)

// shop has a command handler and a group of event handlers.
type shop struct {
	db         database
	commandBus *cqrs.CommandBus
	eventBus   *cqrs.EventBus
}

// database is the part of *sql.DB that the service uses.
type database interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

type broker interface {
	message.Publisher
	message.Subscriber
}

// addShop adds the inbox and the handlers to the router. No other function knows about the inbox.
func addShop(ctx context.Context, router *message.Router, db *sql.DB, commands, events broker) (*shop, error) {
	ib, err := inbox.New(db, inbox.SQLite, inbox.WithRetention(30*24*time.Hour))
	if err != nil {
		return nil, err
	}

	if err := ib.Migrate(ctx); err != nil {
		return nil, err
	}

	commandPublisher, err := ib.Publisher("commands", commands)
	if err != nil {
		return nil, err
	}

	eventPublisher, err := ib.Publisher("events", events)
	if err != nil {
		return nil, err
	}

	router.AddMiddleware(ib.Middleware)
	router.AddPlugin(ib.Plugin)

	s := &shop{db: ib.DB()}

	return s, errors.Join(s.addCommands(router, commandPublisher, commands), s.addEvents(router, eventPublisher, events))
}

// place handles the command. The event is saved with the order, and published after the commit.
func (s *shop) place(ctx context.Context, cmd *placeOrder) error {
	_, err := s.db.ExecContext(ctx, `INSERT INTO orders (id) VALUES (?)`, cmd.Order)
	if err != nil {
		return err
	}

	return s.eventBus.Publish(ctx, orderPlaced(*cmd))
}

// pay and reserve are one group, so they share one transaction and one record in the inbox. If reserve fails, what pay
// has written is rolled back.
func (s *shop) pay(ctx context.Context, ev *orderPlaced) error {
	_, err := s.db.ExecContext(ctx, `INSERT INTO payments (order_id) VALUES (?)`, ev.Order)

	return err
}

func (s *shop) reserve(ctx context.Context, ev *orderPlaced) error {
	_, err := s.db.ExecContext(ctx, `INSERT INTO reservations (order_id) VALUES (?)`, ev.Order)

	return err
}

// send sends a command with an id that is always the same for an order.
func (s *shop) send(ctx context.Context, cmd placeOrder) error {
	return s.commandBus.SendWithModifiedMessage(ctx, cmd, func(msg *message.Message) error {
		msg.Metadata.Set("event_id", "place "+cmd.Order)

		return nil
	})
}
