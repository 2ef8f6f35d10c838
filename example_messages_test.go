package inbox_test

// These examples need the SQLite driver, so tests/watermill/examples runs them: see TestMain.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// The broker delivers an event three times, and the handler charges the customer once.
func ExampleInbox_Middleware() {
	db, remove := openSQLite(`CREATE TABLE charges (order_id TEXT)`)
	defer remove()

	ib := must(inbox.New(db, inbox.SQLite))
	check(ib.Migrate(context.Background()))

	broker := newBroker() // or RabbitMQ, Kafka, NATS
	router := must(message.NewRouter(message.RouterConfig{}, nil))

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		fmt.Println("charging", string(msg.Payload))

		tx, _ := inbox.TxFromContext(msg.Context()) // the transaction that also records the event
		_, err := tx.ExecContext(msg.Context(), `INSERT INTO charges VALUES (?)`, string(msg.Payload))

		return err
	})
	router.AddPlugin(ib.Plugin)

	stop := runInBackground(router)
	defer stop()

	order := message.NewMessage("event-1", []byte("order-7"))
	check(broker.Publish("orders", order, order, order)) // returns after the acks

	fmt.Println("charges:", countRows(db, "charges"))
	// Output:
	// charging order-7
	// charges: 1
}

// A repository joins the handler's transaction through the context. The first delivery fails after its INSERT, which is
// rolled back.
func ExampleInbox_DB() {
	db, remove := openSQLite(`CREATE TABLE charges (order_id TEXT)`)
	defer remove()

	ib := must(inbox.New(db, inbox.SQLite))
	check(ib.Migrate(context.Background()))

	joined := ib.DB() // give this *sql.DB to your repositories, GORM or sqlc
	defer joined.Close()

	saveCharge := func(ctx context.Context, order string) error {
		_, err := joined.ExecContext(ctx, `INSERT INTO charges VALUES (?)`, order)

		return err
	}

	broker := newBroker()
	router := must(message.NewRouter(message.RouterConfig{}, nil))
	deliveries := 0

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		if err := saveCharge(msg.Context(), string(msg.Payload)); err != nil {
			return err
		}

		deliveries++
		fmt.Println("delivery", deliveries, "has saved the charge")

		if deliveries == 1 {
			return errors.New("a later step failed") // the broker redelivers the message
		}

		return nil
	})
	router.AddPlugin(ib.Plugin)

	stop := runInBackground(router)
	defer stop()

	check(broker.Publish("orders", message.NewMessage("event-1", []byte("order-7")))) // returns after the ack

	fmt.Println("charges:", countRows(db, "charges"))
	// Output:
	// delivery 1 has saved the charge
	// delivery 2 has saved the charge
	// charges: 1
}

// A message with the handler's context is published after the commit. The message of the failed delivery is never published.
func ExampleInbox_Publisher() {
	db, remove := openSQLite(`CREATE TABLE charges (order_id TEXT)`)
	defer remove()

	ib := must(inbox.New(db, inbox.SQLite))
	check(ib.Migrate(context.Background()))

	broker := newBroker()
	events := must(ib.Publisher("events", broker)) // give this publisher to your handlers and CQRS buses
	router := must(message.NewRouter(message.RouterConfig{}, nil))
	deliveries := 0

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		deliveries++

		payload := fmt.Appendf(nil, "the invoice of delivery %d", deliveries)
		invoice := message.NewMessageWithContext(msg.Context(), watermill.NewULID(), payload)

		if err := events.Publish("invoices", invoice); err != nil {
			return err
		}

		fmt.Println("billing has published", string(payload))

		if deliveries == 1 {
			return errors.New("a later step failed") // the broker redelivers the message
		}

		return nil
	})
	router.AddConsumerHandler("mailer", "invoices", broker, func(msg *message.Message) error {
		fmt.Println("mailer has received", string(msg.Payload))

		return nil
	})
	router.AddPlugin(ib.Plugin)

	stop := runInBackground(router)
	defer stop()

	check(broker.Publish("orders", message.NewMessage("event-1", []byte("order-7")))) // returns after the ack
	// Output:
	// billing has published the invoice of delivery 1
	// billing has published the invoice of delivery 2
	// mailer has received the invoice of delivery 2
}

// The inbox stores a failed message and retries it with backoff. The router needs neither Retry nor PoisonQueue.
func ExampleInbox_AddHandler() {
	db, remove := openSQLite(`CREATE TABLE charges (order_id TEXT)`)
	defer remove()

	ib := must(inbox.New(db, inbox.SQLite))
	check(ib.Migrate(context.Background()))

	charge := func(msg *message.Message) ([]*message.Message, error) {
		attempt, _ := inbox.AttemptFromContext(msg.Context())
		fmt.Println("attempt", attempt.Number, "of", attempt.Limit)

		tx, _ := inbox.TxFromContext(msg.Context())
		if _, err := tx.ExecContext(msg.Context(), `INSERT INTO charges VALUES (?)`, string(msg.Payload)); err != nil {
			return nil, err
		}

		if attempt.Number < 3 {
			return nil, errors.New("the customer is not known yet") // rolls the charge back
		}

		return []*message.Message{message.NewMessage(watermill.NewULID(), msg.Payload)}, nil
	}

	broker := newBroker()
	invoices := must(broker.Subscribe(context.Background(), "invoices"))
	router := must(message.NewRouter(message.RouterConfig{}, nil))

	must(ib.AddHandler(router, "billing", "orders", broker, "invoices", broker, charge,
		inbox.WithMaxAttempts(5),
		inbox.WithBackoff(10*time.Millisecond, time.Second),
		inbox.WithoutOrder(), // other orders may overtake a failed order
	))
	router.AddPlugin(ib.Plugin)

	stop := runInBackground(router)
	defer stop()

	check(broker.Publish("orders", message.NewMessage("event-1", []byte("order-7"))))

	invoice := <-invoices
	invoice.Ack()

	fmt.Println("invoice for", string(invoice.Payload))
	fmt.Println("charges:", countRows(db, "charges"))
	// Output:
	// attempt 1 of 5
	// attempt 2 of 5
	// attempt 3 of 5
	// invoice for order-7
	// charges: 1
}

// The broker gets its ack as soon as the message is stored, and no transaction is open during the handler's slow call.
func ExampleInbox_Subscriber() {
	db, remove := openSQLite(`CREATE TABLE mails (order_id TEXT)`)
	defer remove()

	ib := must(inbox.New(db, inbox.SQLite))
	check(ib.Migrate(context.Background()))

	broker := newBroker()
	subscriber := must(ib.Subscriber("mailer", broker, inbox.WithConcurrency(8)))
	router := must(message.NewRouter(message.RouterConfig{}, nil))
	mailServerAnswers := make(chan struct{})

	router.AddMiddleware(inbox.RecordErrors) // so that a dead letter says why
	router.AddConsumerHandler("mailer", "orders", subscriber, func(msg *message.Message) error {
		<-mailServerAnswers // the slow call comes first
		fmt.Println("sent the mail for", string(msg.Payload))

		return inbox.InTx(msg.Context(), func(tx *sql.Tx) error { // its commit completes the message
			_, err := tx.ExecContext(msg.Context(), `INSERT INTO mails VALUES (?)`, string(msg.Payload))

			return err
		})
	})
	router.AddPlugin(ib.Plugin)

	stop := runInBackground(router)
	defer stop()

	order := message.NewMessage("event-1", []byte("order-7"))
	check(broker.Publish("orders", order, order)) // returns after the acks
	fmt.Println("both deliveries are acked")

	close(mailServerAnswers)
	waitUntil(func() bool { return countRows(db, "mails") > 0 })

	fmt.Println("mails:", countRows(db, "mails"))
	// Output:
	// both deliveries are acked
	// sent the mail for order-7
	// mails: 1
}

// The first attempt fails after the payment. The second attempt gets the saved receipt, and does not charge the card again.
func ExampleOnce() {
	db, remove := openSQLite(`CREATE TABLE payments (receipt TEXT)`)
	defer remove()

	ib := must(inbox.New(db, inbox.SQLite))
	check(ib.Migrate(context.Background()))

	broker := newBroker()
	subscriber := must(ib.Subscriber("payments", broker, inbox.WithBackoff(10*time.Millisecond, time.Second)))
	router := must(message.NewRouter(message.RouterConfig{}, nil))

	router.AddMiddleware(inbox.RecordErrors)
	router.AddConsumerHandler("payments", "orders", subscriber, func(msg *message.Message) error {
		receipt, err := inbox.Once(msg.Context(), "charge", func(context.Context) ([]byte, error) {
			// A crash right after the call would repeat it, so give the provider an idempotency key.
			event, _ := inbox.EventFromContext(msg.Context())
			fmt.Println("charging the card with the key", inbox.KeyOf(event))

			return []byte("receipt-1"), nil
		})
		if err != nil {
			return err
		}

		attempt, _ := inbox.AttemptFromContext(msg.Context())
		fmt.Println("attempt", attempt.Number, "has", string(receipt))

		if attempt.Number == 1 {
			return errors.New("a later step failed")
		}

		return inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
			_, err := tx.ExecContext(msg.Context(), `INSERT INTO payments VALUES (?)`, string(receipt))

			return err
		})
	})
	router.AddPlugin(ib.Plugin)

	stop := runInBackground(router)
	defer stop()

	check(broker.Publish("orders", message.NewMessage("4711", []byte("order-7"))))
	waitUntil(func() bool { return countRows(db, "payments") > 0 })
	// Output:
	// charging the card with the key f8887518-5e0d-27cd-3ee7-b0a9cec09b64
	// attempt 1 has receipt-1
	// attempt 2 has receipt-1
}

// One INSERT writes the rows of all messages that share a transaction. The size of a batch depends on the load.
func ExampleBatch() {
	db, remove := openSQLite(`CREATE TABLE views (page TEXT)`)
	defer remove()

	ib := must(inbox.New(db, inbox.SQLite, inbox.WithBatching(100)))
	check(ib.Migrate(context.Background()))

	saveViews := func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
		var pages []any
		for _, msg := range msgs {
			pages = append(pages, string(msg.Payload))
		}

		_, err := tx.ExecContext(ctx, `INSERT INTO views VALUES (?)`+strings.Repeat(`, (?)`, len(msgs)-1), pages...)

		return err
	}

	// Batches need several messages in flight. This subscriber provides them, as do the subscribers of the broker modules.
	broker := newBroker()
	subscriber := must(ib.Subscriber("statistics", broker))
	router := must(message.NewRouter(message.RouterConfig{}, nil))

	router.AddConsumerHandler("statistics", "views", subscriber, inbox.Batch(saveViews))
	router.AddPlugin(ib.Plugin)

	stop := runInBackground(router)
	defer stop()

	for i := range 20 {
		view := message.NewMessage(fmt.Sprint("event-", i), []byte("/prices"))
		check(broker.Publish("views", view, view)) // each event arrives twice
	}

	waitUntil(func() bool { return countRows(db, "views") >= 20 })

	fmt.Println("views:", countRows(db, "views"))
	// Output:
	// views: 20
}

// A message becomes a dead letter while the mail server is down, and is handled again once the server is back.
func ExampleInbox_Requeue() {
	db, remove := openSQLite(`CREATE TABLE mails (order_id TEXT)`)
	defer remove()

	ctx := context.Background()
	ib := must(inbox.New(db, inbox.SQLite))
	check(ib.Migrate(ctx))

	var serverIsUp atomic.Bool

	mail := func(msg *message.Message) error {
		if !serverIsUp.Load() {
			return errors.New("mail server unavailable")
		}

		tx, _ := inbox.TxFromContext(msg.Context())
		_, err := tx.ExecContext(msg.Context(), `INSERT INTO mails VALUES (?)`, string(msg.Payload))

		return err
	}

	broker := newBroker()
	router := must(message.NewRouter(message.RouterConfig{}, nil))
	must(ib.AddConsumerHandler(router, "mailer", "orders", broker, mail, inbox.WithMaxAttempts(1), inbox.WithoutOrder()))
	router.AddPlugin(ib.Plugin)

	stop := runInBackground(router)
	defer stop()

	check(broker.Publish("orders", message.NewMessage("event-1", []byte("order-7"))))
	waitUntil(func() bool {
		consumers := must(ib.Stats(ctx)).Consumers

		return len(consumers) > 0 && consumers[0].Dead > 0
	})

	serverIsUp.Store(true)

	// Collect the keys first. A loop that requeues could find a message again after its next failure.
	var keys []inbox.Key

	for entry, err := range ib.Entries(ctx, inbox.Filter{State: inbox.StateDead, Consumer: "mailer"}) {
		check(err)
		fmt.Printf("dead letter %s: %s\n", entry.Event.ID, entry.LastError)

		keys = append(keys, entry.Key)
	}

	fmt.Println("requeued:", must(ib.Requeue(ctx, keys...)))

	waitUntil(func() bool { return countRows(db, "mails") > 0 })

	fmt.Println("mails:", countRows(db, "mails"))
	// Output:
	// dead letter event-1: mail server unavailable
	// requeued: 1
	// mails: 1
}
