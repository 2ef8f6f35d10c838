package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// onBrokers starts the brokers one after another, and compares the contestants on each, at each of its widths. The
// width is the number of partitions on Kafka, and of subscriptions on other brokers.
func (b bench) onBrokers(
	ctx context.Context, widths map[string][]int, legend string, contestants func(r *brokerRoute) []contestant,
) error {
	names := slices.DeleteFunc(slices.Clone(b.brokers), func(name string) bool { return widths[name] == nil })
	if err := servers.Ensure(ctx, os.Stdout, names...); err != nil {
		return err
	}

	db, err := b.open(b.drivers[0])
	if err != nil {
		return err
	}
	defer db.Close()

	db.SetMaxOpenConns(64)
	db.SetMaxIdleConns(64)

	if _, err := newHandlers(ctx, db); err != nil { // creates their tables
		return err
	}

	var aims strings.Builder

	for _, name := range names {
		wanted := slices.DeleteFunc(slices.Clone(widths[name]), func(width int) bool { return !slices.Contains(b.widths, width) })

		reached, err := b.onBroker(ctx, db, name, wanted, contestants)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}

		aims.WriteString(reached)
	}

	fmt.Printf("%s\n%s", legend, &aims)

	return nil
}

func (b bench) onBroker(
	ctx context.Context, db *sql.DB, name string, widths []int, contestants func(r *brokerRoute) []contestant,
) (aims string, err error) {
	err = b.withBroker(ctx, name, func(addr string) error {
		for _, width := range widths {
			r, err := newRoute(name, addr, width)
			if err != nil {
				return err
			}

			c := b.comparisonOf(db, r, contestants(r))

			samples, err := b.compare(ctx, c)
			if err := firstOf(err, r.publisher.Close()); err != nil {
				return err
			}

			aims += c.aims(samples)
		}

		return nil
	})

	return aims, err
}

// withBroker runs a private broker while fn runs.
func (b bench) withBroker(ctx context.Context, name string, fn func(addr string) error) (err error) {
	dir, err := os.MkdirTemp("", "inbox-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	if err := os.Chmod(dir, 0o755); err != nil {
		return err
	}

	server, err := servers.New(name, dir)
	if err != nil {
		return err
	}

	if err := server.Start(ctx); err != nil {
		return err
	}
	defer func() { err = firstOf(err, server.Stop(context.WithoutCancel(ctx))) }()

	b.machine.Servers[name] = brokerVersion(server)

	return fn(server.Addr())
}

func (b bench) comparisonOf(db *sql.DB, r *brokerRoute, contestants []contestant) comparison {
	c := comparison{title: r.String(), reset: func(ctx context.Context) error {
		return execAll(ctx, db, `TRUNCATE bench.charges, bench.inbox, bench.inbox_payloads, bench.inbox_outputs`)
	}}

	for _, k := range contestants {
		c.variants = append(c.variants, variant{name: k.name, aim: k.aim, run: func(ctx context.Context, m *meter) error {
			run := brokerRun{contestant: k, brokerRoute: r, db: db, backlog: b.eventsFor(k), pending: newPending()}

			return run.work(ctx, m)
		}})
	}

	return c
}

// eventsFor returns the size of a backlog that takes about -duration. On 2 cores, a contestant with one message in
// flight handles 2,000/s, and one with many 8,000/s.
func (b bench) eventsFor(c contestant) int {
	rate := 2000.0
	if c.fast {
		rate = 8000
	}

	return max(200, int(rate*b.duration.Seconds()))
}
