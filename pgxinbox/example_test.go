package pgxinbox_test

import (
	"context"
	"database/sql"
	"errors"
	"log"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

// A repository writes in the event's transaction if it gets the message's context.
func ExampleNew() {
	var (
		router *message.Router    // from message.NewRouter
		orders message.Subscriber // of a broker
	)

	pool, err := pgxpool.New(context.Background(), "postgres://localhost/shop")
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	ib, joined, err := pgxinbox.New(pool)
	if err != nil {
		log.Fatal(err)
	}

	if err := ib.Migrate(context.Background()); err != nil {
		log.Fatal(err)
	}

	router.AddPlugin(ib.Plugin)
	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
		_, err := joined.Exec(msg.Context(), "INSERT INTO charges (order_id) VALUES ($1)", string(msg.Payload))

		return err
	})
}

// With batching, all messages that share a transaction are written by one COPY.
func ExampleTxFromContext() {
	var (
		router *message.Router    // from message.NewRouter
		orders message.Subscriber // of a broker, with many messages in flight
	)

	pool, err := pgxpool.New(context.Background(), "postgres://localhost/shop")
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	ib, _, err := pgxinbox.New(pool, inbox.WithBatching(256))
	if err != nil {
		log.Fatal(err)
	}

	charge := inbox.Batch(func(ctx context.Context, _ *sql.Tx, msgs []*message.Message) error {
		tx, ok := pgxinbox.TxFromContext(ctx)
		if !ok {
			return errors.New("the inbox is not on pgx")
		}

		_, err := tx.CopyFrom(ctx, pgx.Identifier{"charges"}, []string{"order_id"}, pgx.CopyFromSlice(len(msgs), func(i int) ([]any, error) {
			return []any{string(msgs[i].Payload)}, nil
		}))

		return err
	})

	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", "orders", orders, charge)
}
