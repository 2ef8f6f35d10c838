// Command shop is a small Watermill service in the common style. It prints its HTTP address when it is running.
package main

import (
	"context"
	"database/sql"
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
	"github.com/watermill-inbox/inbox/cqrsinbox"
	"github.com/watermill-inbox/inbox/tests/watermill/adoption/shop/broker"
)

func main() {
	ctx := context.Background()
	b := broker.Broker{Kind: os.Getenv("BROKER"), Address: os.Getenv("BROKER_ADDRESS"), Prefix: os.Getenv("TOPIC_PREFIX")}
	topic, sub := b.Topic("refunds"), must(b.Subscriber("refunds"))
	poisonQueue := must(middleware.PoisonQueue(must(b.Publisher()), b.Topic("poison")))
	retry := middleware.Retry{MaxRetries: 5, InitialInterval: time.Millisecond}
	router := message.NewDefaultRouter(nil)
	config := cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) {
			return b.Topic("orders"), nil
		},
		SubscriberConstructor: func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return b.Subscriber("orders")
		},
		Marshaler: cqrs.JSONMarshaler{GenerateName: cqrs.StructName},
	}

	db := must(sql.Open("postgres", os.Getenv("DATABASE_URL")))
	ib := must(inbox.New(db, inbox.Postgres))
	check(ib.Migrate(ctx))
	h := handlers{NewRepository(ib.DB())}

	router.AddMiddleware(poisonQueue, retry.Middleware)
	must(ib.AddConsumerHandler(router, "refunds", topic, sub, h.refund))
	events := must(cqrsinbox.NewEventProcessor(ib, router, config))
	check(events.AddHandlers(cqrs.NewEventHandler("billing", h.charge)))

	go func() { check(router.Run(ctx)) }()

	<-router.Running()

	listener := must(new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0"))
	fmt.Println(listener.Addr())

	server := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute}
	check(server.Serve(listener))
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
