package main

import (
	"context"
	"database/sql"
	"fmt"
	"runtime"
	"time"

	"github.com/watermill-inbox/inbox/tests/bench/results"
)

// webQuery measures what Inbox.DB adds to an unprepared query outside of a handler. `make bench_released` gives the same figures for
// a release.
func webQuery(ctx context.Context, b bench) error {
	// The time that idle threads take to spin and to wake up would blur a difference of microseconds.
	processors := runtime.GOMAXPROCS(1)
	defer runtime.GOMAXPROCS(processors)

	fmt.Printf("\nAdded to a query on the pool: median [min max] of the rounds\n  %-26s %-22s %-22s %s\n", "", "elapsed µs", "CPU µs", "allocs")

	return b.onCostTables(ctx, func(c costTables) error {
		ib, err := c.newInbox(ctx)
		if err != nil {
			return err
		}
		defer ib.DB().Close()

		query := inDialect(dialectOf(c.db), `SELECT length($1)`)
		on := func(db *sql.DB) func(string) error {
			return func(id string) error {
				ctx, cancel := context.WithCancel(ctx) // as net/http does
				defer cancel()

				return db.QueryRowContext(ctx, query, id).Scan(new(int))
			}
		}

		if err := b.printSurcharge(ctx, c.driver+", ib.DB()", on(c.inboxDB), on(ib.DB())); err != nil {
			return err
		}

		// The pool adds nothing to itself, so this line shows the error of the measurement.
		return b.printSurcharge(ctx, c.driver+", noise", on(c.inboxDB), on(c.inboxDB))
	})
}

func (b bench) printSurcharge(ctx context.Context, title string, plain, other func(string) error) error {
	var rounds surcharges

	for range b.rounds {
		turns, err := measureSurcharges(ctx, plain, other, b.duration)
		if err != nil {
			return fmt.Errorf("%s: %w", title, err)
		}

		// Medians ignore the turns that warmed up, or that another process interrupted.
		elapsed, used, allocs := turns.spreads()
		rounds.add(elapsed.Median, used.Median, allocs.Median)
	}

	elapsed, used, allocs := rounds.spreads()
	fmt.Printf("  %-26s %-22s %-22s %.1f\n", title, elapsed, used, allocs.Median)

	return nil
}

// measureSurcharges returns the differences between neighbouring turns, which meet the same speed of the machine.
func measureSurcharges(ctx context.Context, plain, other func(string) error, duration time.Duration) (s surcharges, err error) {
	micros := func(d time.Duration) float64 { return 1e6 * d.Seconds() / eventsPerTurn }

	for end := time.Now().Add(duration); time.Now().Before(end); {
		var before, after costs
		if err := firstOf(before.addTurn(ctx, plain), after.addTurn(ctx, other)); err != nil {
			return s, err
		}

		s.add(micros(after.elapsed-before.elapsed), micros(after.used-before.used), (after.allocs-before.allocs)/eventsPerTurn)
	}

	return s, nil
}

// surcharges are additional microseconds and allocations per query.
type surcharges struct{ elapsed, used, allocs []float64 }

func (s *surcharges) add(elapsed, used, allocs float64) {
	s.elapsed = append(s.elapsed, elapsed)
	s.used = append(s.used, used)
	s.allocs = append(s.allocs, allocs)
}

func (s *surcharges) spreads() (elapsed, used, allocs results.Spread) {
	return results.SpreadOf(s.elapsed), results.SpreadOf(s.used), results.SpreadOf(s.allocs)
}
