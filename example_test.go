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

// A handler's messages go out after its commit if they carry its context.
func ExampleInbox_Publisher() {
	var (
		ib     *inbox.Inbox // see New
		router *message.Router
		broker = gochannel.NewGoChannel(gochannel.Config{}, nil) // or RabbitMQ, Kafka, NATS, SQL
	)

	events, err := ib.Publisher("events", broker)
	if err != nil {
		log.Fatal(err)
	}

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		ctx := msg.Context()

		if _, err := ib.DB().ExecContext(ctx, `INSERT INTO charges (order_id) VALUES ($1)`, string(msg.Payload)); err != nil {
			return err
		}

		return events.Publish("charged", message.NewMessageWithContext(ctx, watermill.NewULID(), msg.Payload))
	})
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

// This handler calls another service. Messages are stored and acked first, so the call may be slow.
func ExampleInbox_Subscriber() {
	var (
		ib     *inbox.Inbox       // from inbox.New
		router *message.Router    // from message.NewRouter
		broker message.Subscriber // RabbitMQ, Kafka, NATS, ...
		send   func(ctx context.Context, idempotencyKey string, order []byte) error
	)

	subscriber, err := ib.Subscriber("mailer", broker, inbox.WithConcurrency(8), inbox.WithMaxAttempts(5))
	if err != nil {
		log.Fatal(err)
	}

	router.AddMiddleware(inbox.RecordErrors) // so that a dead letter says why
	router.AddConsumerHandler("mailer", "orders", subscriber, func(msg *message.Message) error {
		event, _ := inbox.EventFromContext(msg.Context())
		if err := send(msg.Context(), inbox.KeyOf(event).String(), msg.Payload); err != nil {
			return err // dispatched again later
		}

		return inbox.InTx(msg.Context(), func(tx *sql.Tx) error { // completes the message when it commits
			_, err := tx.ExecContext(msg.Context(), `INSERT INTO mails (order_id) VALUES ($1)`, string(msg.Payload))

			return err
		})
	})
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

// Messages that failed because a service was down are handled again once it is back.
func ExampleInbox_Requeue() {
	var (
		ctx = context.Background()
		ib  *inbox.Inbox // from inbox.New
	)

	var keys []inbox.Key // requeued only after the loop, which would find those again that fail again

	for entry, err := range ib.Entries(ctx, inbox.Filter{State: inbox.StateDead, Brief: true}) {
		if err != nil {
			log.Fatal(err)
		}

		if strings.Contains(entry.LastError, "mail server unavailable") {
			keys = append(keys, entry.Key)
		}
	}

	if _, err := ib.Requeue(ctx, keys...); err != nil {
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
