package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/lib/pq"

	"github.com/watermill-inbox/inbox"
)

// The inbox is one line on an existing router. The handler uses the transaction from its context.
func Example() {
	db, err := sql.Open("postgres", "postgres://localhost/shop?sslmode=disable")
	if err != nil {
		log.Fatal(err)
	}

	ib, err := inbox.New(db, inbox.Postgres)
	if err != nil {
		log.Fatal(err)
	}

	if err := ib.Migrate(context.Background()); err != nil {
		log.Fatal(err)
	}

	router, err := message.NewRouter(message.RouterConfig{}, watermill.NewSlogLogger(nil))
	if err != nil {
		log.Fatal(err)
	}

	router.AddMiddleware(ib.Middleware)

	subscriber := gochannel.NewGoChannel(gochannel.Config{}, nil) // or RabbitMQ, Kafka, NATS, SQL
	router.AddConsumerHandler("billing", "orders", subscriber, func(msg *message.Message) error {
		tx, ok := inbox.TxFromContext(msg.Context())
		if !ok {
			return errors.New("handler needs the inbox middleware")
		}

		_, err := tx.ExecContext(msg.Context(), `INSERT INTO charges (order_id) VALUES ($1)`, string(msg.Payload))

		return err
	})

	if err := router.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

// The key can be computed anywhere, without a database.
func ExampleKeyOf() {
	fmt.Println(inbox.KeyOf(inbox.Event{
		Consumer: "billing",
		Source:   "orders",
		ID:       "019adb40-0c00-7abc-8def-0123456789ab", // a UUIDv7: the key begins with its time
	}))
	fmt.Println(inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "4711"}))
	// Output:
	// 019adb40-0c00-3013-c7c3-095e441ad827
	// df04d59d-cb9e-98be-0a4a-c0b75bf1f502
}

// Schema returns the SQL for another migration tool.
func ExampleSchema() {
	ddl, err := inbox.Schema(inbox.SQLite, inbox.WithTable("billing_inbox"))
	if err != nil {
		log.Fatal(err)
	}

	fmt.Println(strings.Contains(ddl, `CREATE TABLE IF NOT EXISTS "main"."billing_inbox"`))
	// Output:
	// true
}

// Invalid options fail early, with an error that names them.
func ExampleNew() {
	db, err := sql.Open("postgres", "postgres://localhost/shop?sslmode=disable")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	_, err = inbox.New(db, inbox.Postgres, inbox.WithBatching(0))
	fmt.Println(err)
	// Output:
	// inbox: WithBatching(0) must be between 1 and 10000
}

// Several services publish to one topic, each with the id of its own outbox row.
func ExampleWithEventID() {
	var router *message.Router

	db, err := sql.Open("postgres", "postgres://localhost/shop?sslmode=disable")
	if err != nil {
		log.Fatal(err)
	}

	ib, err := inbox.New(db, inbox.Postgres,
		inbox.WithEventID(func(msg *message.Message) string { return msg.Metadata.Get("outbox_id") }),
		inbox.WithSource(func(msg *message.Message) string { return msg.Metadata.Get("service") }),
	)
	if err != nil {
		log.Fatal(err)
	}

	router.AddMiddleware(ib.Middleware)
}

// Old events are deleted in the background, by one process at a time.
func ExampleInbox_Run() {
	db, err := sql.Open("postgres", "postgres://localhost/shop?sslmode=disable")
	if err != nil {
		log.Fatal(err)
	}

	ib, err := inbox.New(db, inbox.Postgres, inbox.WithRetention(30*24*time.Hour))
	if err != nil {
		log.Fatal(err)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	if err := ib.Run(ctx); err != nil { // blocks until ctx ends: usually in a goroutine
		log.Fatal(err)
	}
}

// Each tenant has a database of its own, with an inbox in it.
func ExamplePick() {
	var (
		router  *message.Router
		inboxes map[string]*inbox.Inbox // by tenant
	)

	router.AddMiddleware(inbox.Pick(func(msg *message.Message) (*inbox.Inbox, error) {
		ib, ok := inboxes[msg.Metadata.Get("tenant")]
		if !ok {
			return nil, errors.New("unknown tenant")
		}

		return ib, nil
	}))
}

// A cache entry is dropped after the commit, when others can read the new row.
func ExampleAfterCommit() {
	handler := func(msg *message.Message) error {
		tx, _ := inbox.TxFromContext(msg.Context())
		if _, err := tx.ExecContext(msg.Context(), `UPDATE prices SET amount = $1`, string(msg.Payload)); err != nil {
			return err
		}

		inbox.AfterCommit(msg.Context(), func(context.Context) { fmt.Println("drop the cached prices") })

		return nil
	}

	_ = handler // for Router.AddConsumerHandler
}

// One part of a handler's work may fail without failing the rest.
func ExampleInTx() {
	handler := func(msg *message.Message) error {
		err := inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			_, err := tx.ExecContext(msg.Context(), `INSERT INTO loyalty_points (order_id) VALUES ($1)`, string(msg.Payload))

			return err
		})
		if err != nil {
			log.Printf("order goes without points: %v", err) // what the function wrote is undone
		}

		return nil
	}

	_ = handler // for Router.AddConsumerHandler, behind Inbox.Middleware
}
