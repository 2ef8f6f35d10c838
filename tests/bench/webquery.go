package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/tests/bench/results"
)

// webQuery measures what Inbox.DB adds to an unprepared query outside of a handler. `make bench_released` gives the same figures for
// a release.
func webQuery(ctx context.Context, b bench) error {
	fmt.Printf("\nAdded to a query on the pool: median [min max] of the rounds\n  %-32s %-22s %-22s %s\n", "", "elapsed µs", "CPU µs", "allocs")

	return b.onCostTables(ctx, func(c costTables) error {
		ib, err := c.newInbox(ctx)
		if err != nil {
			return err
		}
		defer ib.DB().Close()

		text := inDialect(dialectOf(c.db), `SELECT length($1)`)
		on := func(db *sql.DB) webRequest {
			return func(ctx context.Context, id string) error { return db.QueryRowContext(ctx, text, id).Scan(new(int)) }
		}

		if err := b.compareInALoop(ctx, c.driver, on(c.inboxDB), on(ib.DB())); err != nil {
			return err
		}

		return b.compareInAServer(ctx, c.driver, on(c.inboxDB), on(ib.DB()))
	})
}

// webRequest is the work of a request.
type webRequest func(ctx context.Context, id string) error

// compareInALoop measures only the library's own instructions.
func (b bench) compareInALoop(ctx context.Context, driver string, onPool, onInbox webRequest) error {
	// The time that idle threads take to spin and to wake up would blur a difference of microseconds.
	processors := runtime.GOMAXPROCS(1)
	defer runtime.GOMAXPROCS(processors)

	return b.printWithNoise(ctx, driver+", in a loop", onPool, onInbox, func(request webRequest, id string) error {
		ctx, cancel := context.WithCancel(ctx) // as net/http does
		defer cancel()

		return request(ctx, id)
	})
}

// compareInAServer includes what a whole service pays too: each request has a new goroutine, whose stack grows, and threads wake up.
func (b bench) compareInAServer(ctx context.Context, driver string, onPool, onInbox webRequest) error {
	var current atomic.Pointer[webRequest]

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request := *current.Load()
		if err := request(r.Context(), r.URL.Path); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	defer server.Close()

	return b.printWithNoise(ctx, driver+", in a server", onPool, onInbox, func(request webRequest, id string) error {
		current.Store(&request)

		return get(ctx, server, id)
	})
}

// get sends a request on a new connection, so that the server starts a new goroutine.
func get(ctx context.Context, server *httptest.Server, path string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL+"/"+path, nil)
	if err != nil {
		return err
	}

	request.Close = true

	response, err := server.Client().Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}

	return nil
}

// printWithNoise also compares the pool with itself, which shows the error of the measurement.
func (b bench) printWithNoise(ctx context.Context, title string, onPool, onInbox webRequest, send func(webRequest, string) error) error {
	plain := func(id string) error { return send(onPool, id) }
	other := func(id string) error { return send(onInbox, id) }

	if err := b.printSurcharge(ctx, title, plain, other); err != nil {
		return err
	}

	return b.printSurcharge(ctx, title+", noise", plain, plain)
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
	fmt.Printf("  %-32s %-22s %-22s %.1f\n", title, elapsed, used, allocs.Median)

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
