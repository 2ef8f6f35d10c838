package pgxinbox_test

import (
	"context"
	"database/sql"
	"errors"
	"log"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

// The service and the inbox share a pool. With batching, all messages that share a transaction are written by one COPY.
func Example() {
	var (
		router *message.Router    // from message.NewRouter
		orders message.Subscriber // of a broker, with many messages in flight
	)

	pool, err := pgxpool.New(context.Background(), "postgres://localhost/shop")
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	db := sql.OpenDB(pgxinbox.Pipelined(stdlib.GetPoolConnector(pool)))
	db.SetMaxIdleConns(0)
	db.SetMaxOpenConns(int(pool.Config().MaxConns))

	ib, err := inbox.New(db, inbox.Postgres, inbox.WithoutPreparedStatements(), inbox.WithBatching(256))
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
