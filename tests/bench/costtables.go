package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill/message"
	"gorm.io/gorm"

	"github.com/watermill-inbox/inbox"
)

// costTables are the tables and statements that the groups cost and coldstart use with one driver.
type costTables struct {
	db, inboxDB         *sql.DB // they differ for the driver "pipelined", whose rivals run on plain pgx
	driver, schema      string
	insertSQL, claimSQL string
}

// write is a handler's work.
type write func(ctx context.Context, target gorm.ConnPool, id string) error

// onCostTables calls run for each driver.
func (b bench) onCostTables(ctx context.Context, run func(costTables) error) error {
	schema := fmt.Sprintf("bench_cost_%d", os.Getpid()) // the server of -postgres may have other users

	for _, driver := range b.drivers {
		db, err := b.open(driver)
		if err != nil {
			return err
		}
		defer db.Close()

		c := costTables{db: db, inboxDB: db, driver: driver, schema: schema}
		if driver == pipelined {
			if c.db, err = b.open("pgx"); err != nil {
				return err
			}
			defer c.db.Close()
		}

		c.insertSQL = `INSERT INTO ` + schema + `.charges (order_id, amount) VALUES ($1, $2)`
		c.claimSQL = `INSERT INTO ` + schema + `.seen (consumer, event_id) VALUES ($1, $2) ON CONFLICT DO NOTHING`
		drop := `DROP SCHEMA ` + schema + ` CASCADE`

		if driver == "mysql" {
			c.insertSQL = `INSERT INTO ` + schema + `.charges (order_id, amount) VALUES (?, ?)`
			c.claimSQL = `INSERT IGNORE INTO ` + schema + `.seen (consumer, event_id) VALUES (?, ?)`
			drop = `DROP SCHEMA ` + schema
		}

		err = execAll(ctx, db, `CREATE SCHEMA `+schema,
			`CREATE TABLE `+schema+`.charges (order_id text NOT NULL, amount integer NOT NULL)`,
			`CREATE TABLE `+schema+`.seen (consumer varchar(100), event_id varchar(100), PRIMARY KEY (consumer, event_id))`)
		if err != nil {
			return err
		}

		if err := firstOf(run(c), execAll(context.WithoutCancel(ctx), db, drop)); err != nil {
			return err
		}
	}

	return nil
}

func (c costTables) options() []inbox.Option {
	return []inbox.Option{
		inbox.WithTable(c.schema + ".inbox"),
		inbox.WithConsumer(func(*message.Message) string { return consumer }),
		inbox.WithSource(func(*message.Message) string { return topic }),
	}
}

func (c costTables) newInbox(ctx context.Context, opts ...inbox.Option) (*inbox.Inbox, error) {
	ib, err := inbox.New(c.inboxDB, dialectOf(c.db), append(opts, c.options()...)...)
	if err != nil {
		return nil, err
	}

	return ib, ib.Migrate(ctx)
}

func (c costTables) insert(ctx context.Context, target gorm.ConnPool, id string) error {
	_, err := target.ExecContext(ctx, c.insertSQL, id, 4711)

	return err
}

// insertInTransaction is a repository that begins its own transaction. A hand-written inbox passes it the event's transaction instead.
func (c costTables) insertInTransaction(ctx context.Context, target gorm.ConnPool, id string) error {
	db, isPool := target.(*sql.DB)
	if !isPool {
		return c.insert(ctx, target, id)
	}

	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // does nothing after the commit

	if err := c.insert(ctx, tx, id); err != nil {
		return err
	}

	return tx.Commit()
}

// plain returns a handler that writes in a transaction.
func (c costTables) plain(w write) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		tx, err := c.db.BeginTx(msg.Context(), nil)
		if err != nil {
			return nil, err
		}
		defer tx.Rollback() //nolint:errcheck // does nothing after the commit

		if err := w(msg.Context(), tx, msg.UUID); err != nil {
			return nil, err
		}

		return nil, tx.Commit()
	}
}

// byHand returns the shortest handler that writes once per message UUID.
func (c costTables) byHand(w write) message.HandlerFunc {
	return c.plain(func(ctx context.Context, tx gorm.ConnPool, id string) error {
		claimed, err := tx.ExecContext(ctx, c.claimSQL, consumer, id)
		if err != nil {
			return err
		}

		if n, err := claimed.RowsAffected(); err != nil || n == 0 {
			return err
		}

		return w(ctx, tx, id)
	})
}

func byInbox(ib *inbox.Inbox, w write) message.HandlerFunc {
	return ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, w(msg.Context(), ib.DB(), msg.UUID)
	})
}
