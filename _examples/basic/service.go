package main

import (
	"context"
	"database/sql"
	"log"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
)

type service struct {
	router   *message.Router
	db       *sql.DB
	closeDB  func() error // closes the pool
	handlers handlers
}

// newService wires the shop. Close the database and the publisher after the router's Run has returned.
func newService(ctx context.Context, env environment, publisher message.Publisher) service {
	poisonQueue := must(middleware.PoisonQueue(publisher, topic("poison"))) // keeps the unwrapped publisher
	timeout := middleware.Timeout(30 * time.Second)
	retry := middleware.Retry{MaxRetries: 3, InitialInterval: time.Millisecond, ResetContextOnRetry: true}
	router := message.NewDefaultRouter(nil)

	db := must(sql.Open(env.driver, env.dsn))
	closeDB := db.Close

	// The pool is larger than the messages in flight: 16 for each of the three subscribers.
	db.SetMaxOpenConns(50)
	db.SetMaxIdleConns(50)             // each running handler holds a connection
	db.SetConnMaxIdleTime(time.Minute) // returns the connections of a burst
	ib := must(inbox.New(db, env.dialect))
	check(ib.Migrate(ctx)) // creates the inbox's tables
	db = ib.DB()           // after the pool's settings, and before any repository
	repo := NewRepository(db)
	buses := NewBuses(must(ib.Publisher("events", publisher)))
	router.AddMiddleware(inbox.FailuresOnly(poisonQueue), retry.Middleware, ib.Middleware, timeout)
	router.AddPlugin(ib.Plugin)

	h := handlers{repo, buses}
	addHandlers(router, env, h)

	return service{router, db, closeDB, h}
}

func addHandlers(router *message.Router, env environment, h handlers) {
	router.AddConsumerHandler("refunds", topic("refunds"), must(env.subscriber("refunds")), h.refund)

	events := must(cqrs.NewEventProcessorWithConfig(router, cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) {
			return topic("orders"), nil
		},
		SubscriberConstructor: func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return env.subscriber("orders")
		},
		Marshaler: marshaler,
	}))
	check(events.AddHandlers(cqrs.NewEventHandler("billing", h.charge)))

	commands := must(cqrs.NewCommandProcessorWithConfig(router, cqrs.CommandProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.CommandProcessorGenerateSubscribeTopicParams) (string, error) {
			return topic("commands"), nil
		},
		SubscriberConstructor: func(cqrs.CommandProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return env.subscriber("commands")
		},
		Marshaler: marshaler,
	}))
	check(commands.AddHandlers(cqrs.NewCommandHandler("receipts", h.issueReceipt)))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)

	return value
}
