// Command shop is a small Watermill service in the common style. It prints its HTTP address when it is running.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	_ "github.com/lib/pq"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/ordinary/adoption/shop/broker"
)

func main() {
	var b broker.Broker

	check(json.Unmarshal([]byte(os.Getenv("BROKER")), &b))

	ctx := context.Background()
	publisher := must(b.Publisher())
	poisonQueue := must(middleware.PoisonQueue(publisher, "poison")) // keeps the unwrapped publisher
	poisonQueue = uncancelled(poisonQueue)
	retry := middleware.Retry{MaxRetries: 3, InitialInterval: time.Millisecond, ResetContextOnRetry: true}
	timeout := middleware.Timeout(time.Minute)
	router := message.NewDefaultRouter(nil)

	db := must(sql.Open("postgres", os.Getenv("DATABASE_URL")))
	ib := must(inbox.New(db, inbox.Postgres, inbox.WithRetention(14*24*time.Hour)))
	check(ib.Migrate(ctx))
	repo := NewRepository(ib.DB())
	buses := NewBuses(must(ib.Publisher("events", publisher)))
	router.AddMiddleware(poisonQueue, retry.Middleware, ib.Middleware, timeout) // Timeout must follow the inbox
	router.AddPlugin(ib.Plugin)

	h := handlers{repo, buses}
	addHandlers(router, b, h)

	go func() { check(router.Run(ctx)) }()

	<-router.Running()

	listener := must(new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0"))
	fmt.Println(listener.Addr())

	server := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute}
	check(server.Serve(listener))
}

// uncancelled lets the poison queue publish a message although Timeout has cancelled its context, which the AMQP publisher
// would refuse. Only the shop without the diff needs this, because the inbox restores the context.
func uncancelled(poisonQueue message.HandlerMiddleware) message.HandlerMiddleware {
	return func(next message.HandlerFunc) message.HandlerFunc {
		return poisonQueue(func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := next(msg)
			if err != nil {
				msg.SetContext(context.WithoutCancel(msg.Context()))
			}

			return outputs, err
		})
	}
}

func addHandlers(router *message.Router, b broker.Broker, h handlers) {
	router.AddConsumerHandler("refunds", b.Topic("refunds"), must(b.Subscriber("refunds")), h.refund)

	events := must(cqrs.NewEventProcessorWithConfig(router, cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) {
			return b.Topic("orders"), nil
		},
		SubscriberConstructor: func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return b.Subscriber("orders")
		},
		Marshaler: marshaler,
	}))
	check(events.AddHandlers(cqrs.NewEventHandler("billing", h.charge)))

	commands := must(cqrs.NewCommandProcessorWithConfig(router, cqrs.CommandProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.CommandProcessorGenerateSubscribeTopicParams) (string, error) {
			return b.Topic("commands"), nil
		},
		SubscriberConstructor: func(cqrs.CommandProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return b.Subscriber("commands")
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
