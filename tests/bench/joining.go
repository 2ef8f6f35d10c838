package main

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// joining compares Inbox.DB with the transaction of TxFromContext. The goal is a ratio of at least 0.95.
func joining(ctx context.Context, b bench) error {
	for _, driver := range b.drivers {
		db, err := b.open(driver)
		if err != nil {
			return err
		}
		defer db.Close()

		if _, err := newHandlers(ctx, db); err != nil { // creates the tables
			return err
		}

		for _, flight := range b.flights {
			db.SetMaxIdleConns(flight)

			for _, load := range joiningLoads {
				if load.batched && flight == 1 {
					continue
				}

				if err := load.compare(ctx, b, db, fmt.Sprintf("%s, %d in flight, %s", driver, flight, load.name), flight); err != nil {
					return err
				}
			}
		}
	}

	return nil
}

type joiningLoad struct {
	name           string
	reads, batched bool
}

var joiningLoads = []joiningLoad{{name: "INSERT"}, {name: "SELECT and INSERT", reads: true}, {name: "INSERT in batches", batched: true}}

// dbtx is a *sql.Tx or a *sql.DB.
type dbtx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// access is how a handler reaches its transaction.
type access func(ctx context.Context, ib *inbox.Inbox) dbtx

func viaTx(ctx context.Context, _ *inbox.Inbox) dbtx {
	tx, _ := inbox.TxFromContext(ctx)

	return tx
}

func viaDB(_ context.Context, ib *inbox.Inbox) dbtx { return ib.DB() }

func (l joiningLoad) compare(ctx context.Context, b bench, db *sql.DB, title string, flight int) error {
	var opts []inbox.Option
	if l.batched {
		opts = append(opts, inbox.WithBatching(256))
	}

	ib, err := newInbox(db, opts...)
	if err != nil {
		return err
	}
	defer ib.DB().Close()

	read, insert := `SELECT length($1)`, `INSERT INTO bench.charges (order_id, amount) VALUES ($1, $2)`
	if dialectOf(db) == inbox.MySQL {
		read, insert = `SELECT length(?)`, `INSERT INTO bench.charges (order_id, amount) VALUES (?, ?)`
	}

	through := func(name string, via access) variant {
		handler := ib.Middleware(func(msg *message.Message) (_ []*message.Message, err error) {
			ctx, amount := msg.Context(), 4711
			if l.reads {
				err = via(ctx, ib).QueryRowContext(ctx, read, msg.UUID).Scan(&amount)
			}

			if err == nil {
				_, err = via(ctx, ib).ExecContext(ctx, insert, msg.UUID, amount)
			}

			return nil, err
		})

		return variant{name: name, run: each(flight, b.duration, func(ctx context.Context, id string) error {
			ctx, cancel := context.WithCancel(ctx) // as subscribers do; drivers then watch the context
			defer cancel()

			_, err := handler(message.NewMessageWithContext(ctx, id, nil))

			return err
		})}
	}

	_, err = b.compare(ctx, comparison{
		title:    title,
		reset:    func(ctx context.Context) error { return execAll(ctx, db, `TRUNCATE bench.charges`) },
		variants: []variant{through("TxFromContext", viaTx), through("ib.DB()", viaDB)},
	})

	return err
}
