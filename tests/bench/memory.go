package main

import (
	"context"
	"database/sql"
	"fmt"
	"runtime"
	"runtime/metrics"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// memory measures the peak heap beside a backlog, and beside a backlog of ten times that size.
func memory(ctx context.Context, b bench) error {
	db, err := b.open(b.drivers[0])
	if err != nil {
		return err
	}
	defer db.Close()

	db.SetMaxOpenConns(50)
	db.SetMaxIdleConns(50)

	letters := 40
	outputs := []struct{ bytes, events int }{{200, 20_000}, {100_000, 2000}, {1_000_000, 200}}

	if b.duration < time.Second { // only shows that the group runs
		letters = 1
		outputs = outputs[:1]
		outputs[0].events = 4

		defer timing.Set(db, func(d *timing.Durations) { d.Resend = b.duration })()
	}

	fmt.Printf("\n%-46s %8s %8s\n", "Peak heap, including garbage", "events", "MB")

	// Small messages come first, because the pool's connections keep the buffers of large messages.
	for _, o := range outputs {
		for _, factor := range []int{1, 10} {
			if err := refusedOutputs(ctx, db, factor*o.events, o.bytes); err != nil {
				return err
			}
		}
	}

	for _, factor := range []int{1, 10} {
		if err := largeDeadLetters(ctx, db, factor*letters); err != nil {
			return err
		}
	}

	return nil
}

func emptyInbox(ctx context.Context, db *sql.DB) (*inbox.Inbox, error) {
	if err := execAll(ctx, db, `DROP SCHEMA IF EXISTS bench_memory CASCADE`); err != nil {
		return nil, err
	}

	ib, err := inbox.New(db, inbox.Postgres, inbox.WithTable("bench_memory.inbox"),
		inbox.WithRetention(30*24*time.Hour), inbox.WithLogger(watermill.NopLogger{}))
	if err != nil {
		return nil, err
	}

	return ib, ib.Migrate(ctx)
}

// printPeak samples the heap while work runs.
func printPeak(name string, events int, work func() error) error {
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its buffers for one more cycle

	done := make(chan error, 1)
	go func() { done <- work() }()

	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}

	var peak uint64

	for {
		metrics.Read(heap)
		peak = max(peak, heap[0].Value.Uint64())

		select {
		case err := <-done:
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}

			fmt.Printf("  %-44s %8d %8d\n", name, events, peak/1e6)

			return nil
		case <-time.After(time.Millisecond):
		}
	}
}
