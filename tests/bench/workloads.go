package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
)

const accounts = 10_000

var errRejected = errors.New("the order is rejected")

// workload is a kind of handler. Its steps run in order, in one transaction.
type workload struct {
	name  string
	aim   float64 // batched / unbatched on PostgreSQL at 1 ms, if that is more than the general aim
	steps []step
}

type step func(ctx context.Context, o order) error

// order is an event in its transaction.
type order struct {
	db *sql.DB
	tx dbtx
	id string
}

var workloads = []workload{
	{"insert", 3.4, []step{insertCharge}},
	{"order", 1.5, []step{readBalance, insertCharge, insertCharge, insertCharge}},
	{"balances-10000", 1.7, []step{updateBalance(accounts), insertCharge}},
	{"balances-100", 0, []step{updateBalance(100), insertCharge}},
	{"counter", 0, []step{insertCharge, updateBalance(1)}},
	{"failing", 2, []step{insertCharge, failPercent(1, errRejected)}},
	{"skipping", 1, []step{insertCharge, failPercent(10, inbox.ErrSkip)}},
	{"slow", 0, []step{callService, insertCharge}},
}

func workloadNames() (names words) {
	for _, w := range workloads {
		names = append(names, w.name)
	}

	return names
}

func (w workload) handle(ctx context.Context, o order) error {
	for _, step := range w.steps {
		if err := step(ctx, o); err != nil {
			return err
		}
	}

	return nil
}

// pick returns a number below n that is the same for each attempt at the event.
func (o order) pick(n uint32) uint32 { return crc32.ChecksumIEEE([]byte(o.id)) % n }

func (o order) placeholder() string {
	if dialectOf(o.db) == inbox.MySQL {
		return "?"
	}

	return "$1"
}

func insertCharge(ctx context.Context, o order) error { return chargeOn(o.db)(ctx, o.tx, o.id) }

func readBalance(ctx context.Context, o order) error {
	return o.tx.QueryRowContext(ctx, `SELECT amount FROM bench.balances WHERE id = `+o.placeholder(), o.pick(accounts)).Scan(new(int))
}

func updateBalance(rows uint32) step {
	return func(ctx context.Context, o order) error {
		_, err := o.tx.ExecContext(ctx, `UPDATE bench.balances SET amount = amount + 1 WHERE id = `+o.placeholder(), o.pick(rows))

		return err
	}
}

func failPercent(percent uint32, err error) step {
	return func(_ context.Context, o order) error {
		if o.pick(100) < percent {
			return err
		}

		return nil
	}
}

func callService(context.Context, order) error {
	time.Sleep(10 * time.Millisecond)

	return nil
}

func createBalances(ctx context.Context, db *sql.DB) error {
	rows := make([]string, accounts)
	for id := range rows {
		rows[id] = fmt.Sprintf("(%d, 0)", id)
	}

	return execAll(ctx, db, `CREATE TABLE bench.balances (id integer PRIMARY KEY, amount integer NOT NULL)`,
		`INSERT INTO bench.balances VALUES `+strings.Join(rows, ","))
}
