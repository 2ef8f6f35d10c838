// Command cqrs shows the inbox with Watermill's CQRS component. It needs only Go: the broker is the in-memory Pub/Sub,
// and the database is a SQLite file.
//
//	go run . [-orders N] [-db FILE]
//
// A command handler places orders. For each order, a group of two event handlers takes the payment and reserves the
// stock, both or neither. Every command and every event is delivered twice, and the second handler of the group fails
// the first time. At the end, the program prints what is in the database.
//
// The exit code is 0 on success, 1 if something is missing or duplicated, or 2 if the program could not run.
//
// Start reading in service.go. buses.go has Watermill's usual CQRS set-up, and demonstration.go causes the failures.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"

	_ "modernc.org/sqlite"
)

// There are no unique constraints, so if a handler ran twice, there would be two rows.
const tables = `
CREATE TABLE IF NOT EXISTS orders       (id TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS payments     (order_id TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS reservations (order_id TEXT NOT NULL);`

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()

	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("cqrs", flag.ContinueOnError)
	flags.SetOutput(stderr)

	n := flags.Int("orders", 50, "`number` of orders")
	file := flags.String("db", "", "keep the SQLite database in this `file` (default: a temporary file)")

	if err := flags.Parse(args); err != nil {
		return 2
	}

	ok, err := demonstrate(ctx, *file, *n, stdout)

	switch {
	case err != nil:
		fmt.Fprintln(stderr, "cqrs:", err)

		return 2
	case !ok:
		return 1
	default:
		return 0
	}
}

func demonstrate(ctx context.Context, file string, orders int, stdout io.Writer) (ok bool, err error) {
	if file == "" {
		dir, err := os.MkdirTemp("", "cqrs-")
		if err != nil {
			return false, err
		}
		defer os.RemoveAll(dir)

		file = filepath.Join(dir, "cqrs.db")
	}

	db, err := sql.Open("sqlite", "file:"+file+"?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)&_txlock=immediate")
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	if _, err := db.ExecContext(ctx, tables); err != nil {
		return false, fmt.Errorf("%s: %w", file, err)
	}

	s, err := startService(ctx, db)
	if err != nil {
		return false, err
	}

	for i := range 2 * orders {
		if ctx.Err() != nil {
			return false, errors.Join(context.Cause(ctx), s.stop())
		}

		if err := s.send(ctx, placeOrder{Order: fmt.Sprintf("order-%d", 1+i/2)}); err != nil {
			return false, errors.Join(err, s.stop())
		}
	}

	s.eventsHandled.Wait()

	if err := s.stop(); err != nil {
		return false, err
	}

	return report(ctx, db, s, orders, stdout)
}

// report prints whether each order has exactly one row in each table.
func report(ctx context.Context, db *sql.DB, s *service, orders int, stdout io.Writer) (bool, error) {
	fmt.Fprintf(stdout, "%d commands sent, %d events delivered; handlers ran %d times, of which %d failed\n",
		2*orders, s.events.Load(), s.runs.Load(), s.failures.Load())

	ok := true

	for _, column := range []string{"orders.id", "payments.order_id", "reservations.order_id"} {
		table := column[:len(column)-len(filepath.Ext(column))]

		var rows, distinct int

		err := db.QueryRowContext(ctx, "SELECT count(*), count(DISTINCT "+column+") FROM "+table).Scan(&rows, &distinct)
		if err != nil {
			return false, err
		}

		fmt.Fprintf(stdout, "  %-12s %4d, %d doubled, %d missing\n", table, rows, rows-distinct, orders-distinct)

		ok = ok && rows == orders && distinct == orders
	}

	if ok {
		fmt.Fprintln(stdout, "Kept: each order was placed, paid and reserved once.")
	} else {
		fmt.Fprintln(stdout, "BROKEN.")
	}

	return ok, nil
}
