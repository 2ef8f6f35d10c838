// Command bothmodes delivers an event three times in each mode, on the MySQL database whose DSN is its argument.
package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"os"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/go-sql-driver/mysql"

	"github.com/watermill-inbox/inbox"
)

func main() {
	time.AfterFunc(time.Minute, func() { log.Fatal("the events were not processed") })

	db, err := sql.Open("mysql", os.Args[1])
	check(err)

	processed := make(chan struct{}, 6)
	ib, err := inbox.New(db, inbox.MySQL, inbox.WithHooks(inbox.Hooks{
		Processed: func(context.Context, inbox.Event) { processed <- struct{}{} },
	}))
	check(err)
	check(ib.Migrate(context.Background()))

	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	stored, err := ib.Subscriber("stored", broker, inbox.WithBackoff(time.Millisecond, time.Millisecond))
	check(err)

	router, err := message.NewRouter(message.RouterConfig{}, nil)
	check(err)
	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("direct", "orders", broker, writeAndFailOnce("direct"))
	router.AddConsumerHandler("stored", "orders", stored, writeAndFailOnce("stored"))

	go func() { check(router.Run(context.Background())) }()
	<-router.Running()

	for range 3 {
		check(broker.Publish("orders", message.NewMessage("order-1", nil)))
	}

	<-processed
	<-processed
	check(router.Close())
}

func writeAndFailOnce(effect string) message.NoPublishHandlerFunc {
	var failed atomic.Bool

	return func(msg *message.Message) error {
		tx, _ := inbox.TxFromContext(msg.Context())

		_, err := tx.ExecContext(msg.Context(), "INSERT INTO effects (event) VALUES (?)", effect)
		if !failed.Swap(true) {
			return errors.New("the first attempt fails")
		}

		return err
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
