package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/lib/pq"

	"github.com/watermill-inbox/inbox"
)

// A service wraps its pool and its publisher, and adds the middleware and the plugin. The handler's row and its message
// join the event's transaction through the context.
func Example() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	db, err := sql.Open("postgres", "postgres://localhost/shop?sslmode=disable&connect_timeout=5")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	db.SetMaxOpenConns(20)
	db.SetMaxIdleConns(20)
	db.SetConnMaxIdleTime(time.Minute)

	ib, err := inbox.New(db, inbox.Postgres, inbox.WithRetention(30*24*time.Hour))
	if err != nil {
		log.Fatal(err)
	}

	if err := ib.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	broker := gochannel.NewGoChannel(gochannel.Config{}, nil) // or RabbitMQ, Kafka, NATS, SQL

	events, err := ib.Publisher("events", broker)
	if err != nil {
		log.Fatal(err)
	}

	router, err := message.NewRouter(message.RouterConfig{}, watermill.NewSlogLogger(nil))
	if err != nil {
		log.Fatal(err)
	}

	router.AddMiddleware(ib.Middleware) // after PoisonQueue and Retry, and before Timeout
	router.AddPlugin(ib.Plugin)

	router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		ctx := msg.Context() // inbox.TxFromContext(ctx) returns the transaction itself

		_, err := ib.DB().ExecContext(ctx, `INSERT INTO charges (order_id) VALUES ($1)`, string(msg.Payload))
		if err != nil {
			return err
		}

		return events.Publish("invoices", message.NewMessageWithContext(ctx, watermill.NewULID(), msg.Payload))
	})

	if err := router.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

// A handler can use the event's transaction directly, instead of Inbox.DB.
func ExampleTxFromContext() {
	handler := func(msg *message.Message) error {
		tx, ok := inbox.TxFromContext(msg.Context())
		if !ok {
			return errors.New("handler needs the inbox middleware")
		}

		_, err := tx.ExecContext(msg.Context(), `INSERT INTO charges (order_id) VALUES ($1)`, string(msg.Payload))

		return err // the inbox commits or rolls back
	}

	_ = handler // for Router.AddConsumerHandler, behind Inbox.Middleware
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
	router.AddPlugin(ib.Plugin)
}

// A process without a router calls Run to delete old events. A router uses Inbox.Plugin instead.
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

// Each tenant has a database of its own, with an inbox in it. Also call Inbox.Run for each inbox.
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

// The rest of this file serves the examples in example_messages_test.go. It is not in that file, so that pkg.go.dev
// shows only each example's body, and offers no playground, where the SQLite driver would be missing.

// openSQLite returns a temporary database with the given tables, and a function that removes the database.
func openSQLite(tables string) (db *sql.DB, remove func()) {
	folder := must(os.MkdirTemp("", "example"))
	db = must(sql.Open("sqlite", filepath.Join(folder, "shop.db")+"?_pragma=journal_mode(wal)&_pragma=busy_timeout(60000)&_txlock=immediate"))
	must(db.Exec(tables))

	return db, func() {
		check(db.Close())
		check(os.RemoveAll(folder))
	}
}

// newBroker returns a broker in memory. Its Publish returns when the message is acked, and it redelivers after a nack.
func newBroker() *gochannel.GoChannel {
	return gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
}

// runInBackground starts the router. stop ends the router, and waits for it.
func runInBackground(router *message.Router) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())

	var running sync.WaitGroup

	running.Go(func() { check(router.Run(ctx)) })
	<-router.Running()

	return func() {
		check(router.Close())
		cancel()
		running.Wait()
	}
}

func countRows(db *sql.DB, table string) (n int) {
	check(db.QueryRow(`SELECT count(*) FROM ` + table).Scan(&n))

	return n
}

func waitUntil(condition func() bool) {
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			panic("the condition is still false after a minute")
		}
	}
}

func must[T any](value T, err error) T {
	check(err)

	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
