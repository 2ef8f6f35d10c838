package main

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
)

// service runs the shop, makes it fail, and counts what happens.
type service struct {
	*shop

	router *message.Router
	ended  chan error

	events, runs, failures atomic.Int32
	tried                  sync.Map // orders whose first reservation has failed
	eventsHandled          sync.WaitGroup
}

// startService returns once the router is running.
func startService(ctx context.Context, db *sql.DB) (*service, error) {
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}

	s := &service{router: router, ended: make(chan error, 1)}
	router.AddMiddleware(s.countEvents)

	// Sending a command returns when the command has been handled.
	commands := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	events := gochannel.NewGoChannel(gochannel.Config{}, nil)

	s.shop, err = addShop(ctx, router, db, commands, twice{events, s})
	if err != nil {
		return nil, err
	}

	s.db = unreliable{s.db, s}

	go func() { s.ended <- router.Run(context.WithoutCancel(ctx)) }()

	select {
	case <-router.Running():
		return s, nil
	case err := <-s.ended:
		return nil, err
	}
}

func (s *service) stop() error { return errors.Join(s.router.Close(), <-s.ended) }

// countEvents counts the events that were handled, so that the program knows when all are.
func (s *service) countEvents(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		outputs, err := h(msg)

		if message.SubscribeTopicFromCtx(msg.Context()) == "events" {
			s.events.Add(1)

			if err == nil {
				s.eventsHandled.Done()
			}
		}

		return outputs, err
	}
}

// twice is a broker that sends every event twice.
type twice struct {
	broker
	s *service
}

func (t twice) Publish(topic string, messages ...*message.Message) error {
	for range 2 {
		t.s.eventsHandled.Add(len(messages))

		if err := t.broker.Publish(topic, messages...); err != nil {
			t.s.eventsHandled.Add(-len(messages))

			return err
		}
	}

	return nil
}

// unreliable is a database that reports a failure after it has written an order's first reservation.
type unreliable struct {
	db database
	s  *service
}

func (u unreliable) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	u.s.runs.Add(1) // each handler has one statement

	result, err := u.db.ExecContext(ctx, query, args...)
	if err != nil || !strings.Contains(query, "reservations") {
		return result, err
	}

	_, tried := u.s.tried.LoadOrStore(args[0], true)
	if tried {
		return result, nil
	}

	u.s.failures.Add(1)

	return nil, errors.New("the warehouse does not answer")
}
