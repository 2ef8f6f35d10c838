package main

import (
	"context"
	"database/sql"
	"fmt"
	"runtime"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/bench/results"
)

// rowCase is a statement with a particular kind of result or argument.
type rowCase struct {
	name    string
	query   string
	args    []any
	targets []any // the destinations of a row
	pgxOnly bool
}

// rowCasesOn returns the statements of the group rows.
func rowCasesOn(schema string) []rowCase {
	type address struct{ City string }

	const (
		scalars    = `n, 'order-' || n, now()`
		composites = `n, ARRAY['red', 'green'], '{"City": "Oslo"}'::jsonb`
	)

	scalarTargets := func() []any { return []any{new(int), new(string), new(time.Time)} }
	compositeTargets := func() []any { return []any{new(int), new([]string), new(address)} }

	read := func(name, columns string, targets func() []any, repeats, rows int) rowCase {
		s := rowCase{name: name, args: []any{rows}, pgxOnly: columns == composites}
		s.query = `SELECT ` + strings.Repeat(columns+", ", repeats-1) + columns + ` FROM generate_series(1, $1::int) n`

		for range repeats {
			s.targets = append(s.targets, targets()...)
		}

		return s
	}

	return []rowCase{
		read("array and JSON, 1 row of 3", composites, compositeTargets, 1, 1),
		read("array and JSON, 1 row of 30", composites, compositeTargets, 10, 1),
		read("array and JSON, 200 rows of 3", composites, compositeTargets, 1, 200),
		read("array and JSON, 50 rows of 30", composites, compositeTargets, 10, 50),
		read("scalars, 1 row of 30", scalars, scalarTargets, 10, 1),
		read("scalars, 1,000 rows of 3", scalars, scalarTargets, 1, 1000),
		read("scalars, 100 rows of 30", scalars, scalarTargets, 10, 100),
		read("256 kB of text", `repeat('x', 262144)`, func() []any { return []any{new(string)} }, 1, 1),
		read("256 kB of bytes", `repeat('x', 262144)::bytea`, func() []any { return []any{new([]byte)} }, 1, 1),
		{
			name:  "writing 256 kB",
			query: `UPDATE ` + schema + `.charges SET order_id = $1 WHERE amount < 0`, args: []any{strings.Repeat("x", 262144)},
		},
	}
}

// runRowCase sends a statement through one interface, and reads its result.
type runRowCase func(ctx context.Context, s rowCase) error

func onSQL(db *sql.DB) runRowCase {
	return func(ctx context.Context, s rowCase) error {
		if s.targets == nil {
			_, err := db.ExecContext(ctx, s.query, s.args...)

			return err
		}

		rows, err := db.QueryContext(ctx, s.query, s.args...)
		if err != nil {
			return err
		}
		defer rows.Close()

		for err == nil && rows.Next() {
			err = rows.Scan(s.targets...)
		}

		return firstOf(err, rows.Err())
	}
}

func onPgx(query func(ctx context.Context, query string, args ...any) (pgx.Rows, error)) runRowCase {
	return func(ctx context.Context, s rowCase) error {
		rows, err := query(ctx, s.query, s.args...)
		if err != nil {
			return err
		}

		_, err = pgx.ForEachRow(rows, s.targets, func() error { return nil })

		return err
	}
}

// rowCosts compares the processor time of common reads and writes with the plain pool's, on PostgreSQL.
func rowCosts(ctx context.Context, b bench) error {
	// The time that idle threads take to spin and to wake up would blur the ratios.
	processors := runtime.GOMAXPROCS(1)
	defer runtime.GOMAXPROCS(processors)

	return b.onCostTables(ctx, func(c costTables) error {
		ib, err := c.newInbox(ctx)
		if err != nil {
			return err
		}
		defer ib.DB().Close()

		if err := b.printRowCosts(ctx, "Inbox.DB on "+c.driver, c, ib, onSQL(c.inboxDB), onSQL(ib.DB())); err != nil || c.driver != "pgx" {
			return err
		}

		pool, err := b.openRemotePool(ctx, 0)
		if err != nil {
			return err
		}
		defer pool.Close()

		ib, joined, err := pgxinbox.New(pool, c.options()...)
		if err != nil {
			return err
		}

		return b.printRowCosts(ctx, "pgxinbox.Pool", c, ib, onPgx(pool.Query), onPgx(joined.Query))
	})
}

func (b bench) printRowCosts(ctx context.Context, title string, c costTables, ib *inbox.Inbox, plain, joined runRowCase) error {
	fmt.Printf("\n%s: processor time against the pool, median [min max] of the rounds\n  %-32s %-22s %s\n",
		title, "", "in a request", "in a handler")

	for _, s := range rowCasesOn(c.schema) {
		if s.pgxOnly && c.driver == "pq" {
			continue
		}

		onPool := func(string) error { return plain(ctx, s) }

		inRequest, err := b.ratioOf(ctx, onPool, func(string) error { return joined(ctx, s) })
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}

		var inHandler results.Spread

		_, err = ib.Middleware(func(msg *message.Message) (_ []*message.Message, err error) {
			inHandler, err = b.ratioOf(ctx, onPool, func(string) error { return joined(msg.Context(), s) })

			return nil, err
		})(message.NewMessageWithContext(ctx, watermill.NewUUID(), nil))
		if err != nil {
			return fmt.Errorf("%s, in a handler: %w", s.name, err)
		}

		fmt.Printf("  %-32s %-22s %s\n", s.name, inRequest, inHandler)
	}

	return nil
}

// ratioOf divides the processor time of other by that of plain, in alternating turns.
func (b bench) ratioOf(ctx context.Context, plain, other func(string) error) (results.Spread, error) {
	var ratios []float64

	for range b.rounds {
		var turns []float64

		for end := time.Now().Add(b.duration); time.Now().Before(end); {
			var before, after costs
			if err := firstOf(before.addTurn(ctx, plain), after.addTurn(ctx, other)); err != nil {
				return results.Spread{}, err
			}

			turns = append(turns, after.used.Seconds()/before.used.Seconds())
		}

		ratios = append(ratios, results.SpreadOf(turns).Median) // ignores the turns that another process has interrupted
	}

	return results.SpreadOf(ratios), nil
}
