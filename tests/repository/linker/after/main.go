// Command after is ../before with the README's diff.
package main

import (
	"context"
	"database/sql"
	"log"
	"os"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/lib/pq"

	"github.com/watermill-inbox/inbox"
)

func main() {
	ctx := context.Background()
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	router := message.NewDefaultRouter(nil)

	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	check(err)

	ib, err := inbox.New(db, inbox.Postgres)
	check(err)
	check(ib.Migrate(ctx))

	db = ib.DB()

	events, err := ib.Publisher("events", broker)
	check(err)

	router.AddMiddleware(inbox.FailuresOnly(nil), ib.Middleware)
	router.AddPlugin(ib.Plugin)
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
