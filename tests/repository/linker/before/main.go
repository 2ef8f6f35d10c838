// Command before is a small service on Watermill and lib/pq. It is only built, to compare its size with ../after.
package main

import (
	"context"
	"database/sql"
	"log"
	"os"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/lib/pq"
)

func main() {
	ctx := context.Background()
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	router := message.NewDefaultRouter(nil)

	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	check(err)

	var events message.Publisher = broker

	router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		if _, err := db.ExecContext(msg.Context(), "INSERT INTO charges VALUES ($1)", msg.UUID); err != nil {
			return err
		}

		return events.Publish("invoices", message.NewMessageWithContext(msg.Context(), msg.UUID, nil))
	})
	check(router.Run(ctx))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
