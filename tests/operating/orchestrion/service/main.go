// Service answers requests while a handler runs, and then lets that handler fail. Its arguments are a DSN of PostgreSQL
// and a schema with the table effects. It prints the type of its pool's connections and the number of answered requests.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
)

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, dsn, schema string) error {
	db, err := pgxinbox.Open(dsn)
	if err != nil {
		return err
	}
	defer db.Close()

	ib, err := inbox.New(db, inbox.Postgres, inbox.WithTable(schema+".inbox"),
		inbox.WithConsumer(func(*message.Message) string { return "billing" }))
	if err != nil {
		return err
	}

	if err := errors.Join(ib.Migrate(ctx), printConnType(ctx, db)); err != nil {
		return err
	}

	write := func(ctx context.Context, effect string) error {
		_, err := ib.DB().ExecContext(ctx, "INSERT INTO "+schema+".effects (event) VALUES ($1)", effect)

		return err
	}

	errDeclined := errors.New("the card is declined")
	handle := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		if err := write(msg.Context(), "charge"); err != nil {
			return nil, err
		}

		answered := make(chan int)
		go func() { answered <- serveRequests(ctx, write) }()

		fmt.Println(<-answered, "answered")

		return nil, errDeclined
	})

	if _, err := handle(message.NewMessage("order-1", nil)); !errors.Is(err, errDeclined) {
		return fmt.Errorf("the handler's result: %w", err)
	}

	return nil
}

func serveRequests(ctx context.Context, write func(ctx context.Context, effect string) error) (answered int) {
	for range 10 {
		if write(ctx, "request") == nil {
			answered++
		}
	}

	return answered
}

func printConnType(ctx context.Context, db *sql.DB) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	return conn.Raw(func(driverConn any) error {
		fmt.Printf("%T\n", driverConn)

		return nil
	})
}
