package main

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/tests/bench/results"
)

// sample is the result of one run of a variant.
type sample struct {
	rate    float64 // events per second
	cpu     results.CPU
	wal     float64 // bytes of write-ahead log per event
	calls   float64 // of the handler per event; 0 if not counted
	trips   float64 // to the database per event; 0 if not counted
	micros  float64 // of this process's processor time per event; only in the group cost
	allocs  float64 // per event; only in the group cost
	latency []latency

	requests, failedRequests int64 // of web clients; only in the groups contention and requests
}

// meter takes the sample of one run. A variant starts it when everything is ready, and stops it when the work is done,
// before it cleans up.
type meter struct {
	db         *sql.DB // a separate pool, so that the meter never waits for a connection
	postmaster int
	warming    bool       // whether this run only warms up
	profiling  *profiling // nil if this run is not profiled
	began      reading
	sample     sample
}

type reading struct {
	at  time.Time
	cpu processors
	wal int64
}

func newMeter(ctx context.Context, db *sql.DB) (*meter, error) {
	m := &meter{db: db}

	err := db.QueryRowContext(ctx, `SELECT split_part(pg_read_file('postmaster.pid'), E'\n', 1)::integer`).Scan(&m.postmaster)
	if err != nil {
		return nil, fmt.Errorf("asking the server for its process id: %w", err)
	}

	return m, nil
}

func (m *meter) start(ctx context.Context) (err error) {
	if m.profiling != nil {
		if err := m.profiling.start(ctx); err != nil {
			return err
		}
	}

	m.began, err = m.read(ctx)
	m.began.at = time.Now()

	return err
}

// stop ends the measurement that start has begun. events is the number of events that were completed.
func (m *meter) stop(ctx context.Context, events int64) error {
	now := time.Now()

	end, err := m.read(ctx)
	if err != nil {
		return err
	}

	var (
		elapsed = now.Sub(m.began.at).Seconds()
		percent = func(d time.Duration) float64 { return 100 * d.Seconds() / elapsed }
		used    = end.cpu.since(m.began.cpu)
	)

	m.sample = sample{
		rate: float64(events) / elapsed,
		cpu: results.CPU{
			Consumer: percent(used.consumer), Database: percent(used.database), Broker: percent(used.broker), Idle: percent(used.idle),
		},
		wal: float64(end.wal-m.began.wal) / float64(events),
	}

	if m.profiling != nil {
		return m.profiling.stop(ctx)
	}

	return nil
}

func (m *meter) read(ctx context.Context) (r reading, err error) {
	r.cpu = readProcessors(m.postmaster)
	err = m.db.QueryRowContext(ctx, `SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint`).Scan(&r.wal)

	return r, err
}
