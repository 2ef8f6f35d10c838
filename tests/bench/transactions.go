package main

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/go-sql-driver/mysql"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
)

const transactionsLegend = `
floor        the handler in a transaction of its own, no inbox
+ statement  the floor with an empty statement before the handler's: the price of one more round trip
textbook     INSERT into an inbox with a text key, handler, UPDATE to "processed"
inbox        this library, with TxFromContext; each event is new
+ batching   the same with WithBatching(256)
ib.DB()      "inbox", with Inbox.DB instead of TxFromContext
duplicate    this library; each event was handled before, so there is nothing to do but to find out
`

const ddl = `
CREATE SCHEMA bench;
CREATE TABLE bench.charges (order_id text NOT NULL, amount integer NOT NULL);
CREATE TABLE bench.textbook (
	consumer     varchar(255) NOT NULL,
	source       varchar(255) NOT NULL,
	event_id     varchar(255) NOT NULL,
	received_at  timestamp NOT NULL DEFAULT now(),
	processed_at timestamp NULL,
	PRIMARY KEY (consumer, source, event_id)
)`

// transactions compares handlers with and without an inbox. All do the same work: one INSERT in a transaction.
func transactions(ctx context.Context, b bench) error {
	for _, driver := range b.drivers {
		db, err := b.open(driver)
		if err != nil {
			return err
		}
		defer db.Close()

		handlers, err := newHandlers(ctx, db)
		if err != nil {
			return err
		}

		for _, flight := range b.flights {
			db.SetMaxIdleConns(flight)

			c := comparison{
				title: fmt.Sprintf("%s, %d in flight", driver, flight),
				reset: func(ctx context.Context) error {
					return execAll(ctx, db, `TRUNCATE bench.charges`, `TRUNCATE bench.textbook`)
				},
			}
			for _, h := range handlers {
				c.variants = append(c.variants, variant{name: h.name, run: each(flight, b.duration, h.handle)})
			}

			if _, err := b.compare(ctx, c); err != nil {
				return err
			}
		}
	}

	fmt.Print(transactionsLegend)

	return nil
}

type handler struct {
	name   string
	handle func(ctx context.Context, id string) error
}

func newHandlers(ctx context.Context, db *sql.DB) ([]handler, error) {
	drop := "DROP SCHEMA IF EXISTS bench"
	if dialectOf(db) == inbox.Postgres {
		drop += " CASCADE"
	}

	if err := execAll(ctx, db, append([]string{drop}, strings.Split(ddl, ";\n")...)...); err != nil {
		return nil, err
	}

	ib, err := newInbox(db)
	if err != nil {
		return nil, err
	}

	if err := ib.Migrate(ctx); err != nil {
		return nil, err
	}

	deliver, err := throughInbox(db, viaTx)
	if err != nil {
		return nil, err
	}

	deliverBatching, err := throughInbox(db, viaTx, inbox.WithBatching(256))
	if err != nil {
		return nil, err
	}

	deliverViaDB, err := throughInbox(db, viaDB)
	if err != nil {
		return nil, err
	}

	// This statement costs as much as the claim: it is prepared, too, and does nothing.
	empty, err := db.PrepareContext(ctx, "SELECT 1")
	if err != nil {
		return nil, err
	}

	charge, known := chargeOn(db), uuid.Must(uuid.NewV7()).String()

	handlers := []handler{
		{"floor", inTx(db, charge)},
		{"+ statement", inTx(db, func(ctx context.Context, tx dbtx, id string) error {
			_, err := tx.(*sql.Tx).StmtContext(ctx, empty).ExecContext(ctx) //nolint:sqlclosecheck // closed with the transaction
			if err != nil {
				return err
			}

			return charge(ctx, tx, id)
		})},
		{"textbook", inTx(db, textbook)},
		{"inbox", deliver},
		{"+ batching", deliverBatching},
		{"ib.DB()", deliverViaDB},
		{"duplicate", func(ctx context.Context, _ string) error { return deliver(ctx, known) }},
	}
	if dialectOf(db) == inbox.MySQL {
		handlers = slices.DeleteFunc(handlers, func(h handler) bool { return h.name == "textbook" })
	}

	return handlers, nil
}

// throughInbox returns the handler of [charge] behind an inbox whose tables exist.
func throughInbox(db *sql.DB, via access, opts ...inbox.Option) (deliver func(ctx context.Context, id string) error, err error) {
	ib, err := newInbox(db, opts...)
	if err != nil {
		return nil, err
	}

	charge := chargeOn(db)
	middleware := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, charge(msg.Context(), via(msg.Context(), ib), msg.UUID)
	})

	return func(_ context.Context, id string) error {
		_, err := middleware(message.NewMessage(id, nil))

		return err
	}, nil
}

func newInbox(db *sql.DB, opts ...inbox.Option) (*inbox.Inbox, error) {
	return inbox.New(db, dialectOf(db), append(benchOptions(), opts...)...)
}

// benchOptions name the table, and stand in for the router's names.
func benchOptions() []inbox.Option {
	return []inbox.Option{
		inbox.WithTable("bench.inbox"),
		inbox.WithConsumer(func(*message.Message) string { return "billing" }),
		inbox.WithSource(func(*message.Message) string { return "orders" }),
	}
}

func dialectOf(db *sql.DB) inbox.Dialect {
	if _, ok := db.Driver().(*mysql.MySQLDriver); ok {
		return inbox.MySQL
	}

	return inbox.Postgres
}

// chargeOn returns [charge] for a database.
func chargeOn(db *sql.DB) func(ctx context.Context, tx dbtx, id string) error {
	if dialectOf(db) == inbox.Postgres {
		return charge
	}

	return func(ctx context.Context, tx dbtx, id string) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO bench.charges (order_id, amount) VALUES (?, ?)`, id, 4711)

		return err
	}
}

// charge is the work of every handler.
func charge(ctx context.Context, tx dbtx, id string) error {
	_, err := tx.ExecContext(ctx, `INSERT INTO bench.charges (order_id, amount) VALUES ($1, $2)`, id, 4711)

	return err
}

func textbook(ctx context.Context, tx dbtx, id string) error {
	res, err := tx.ExecContext(ctx, `INSERT INTO bench.textbook (consumer, source, event_id) VALUES ($1, $2, $3)
		ON CONFLICT DO NOTHING`, "billing", "orders", id)
	if err != nil {
		return err
	}

	if n, err := res.RowsAffected(); err != nil || n == 0 {
		return err
	}

	if err := charge(ctx, tx, id); err != nil {
		return err
	}

	_, err = tx.ExecContext(ctx, `UPDATE bench.textbook SET processed_at = now()
		WHERE consumer = $1 AND source = $2 AND event_id = $3`, "billing", "orders", id)

	return err
}

func inTx(db *sql.DB, fn func(context.Context, dbtx, string) error) func(context.Context, string) error {
	return func(ctx context.Context, id string) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return fmt.Errorf("beginning: %w", err)
		}
		defer tx.Rollback() //nolint:errcheck // does nothing after the commit

		if err := fn(ctx, tx, id); err != nil {
			return err
		}

		return tx.Commit()
	}
}
