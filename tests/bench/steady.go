package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox/tests/bench/results"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

const (
	steadyPoolMB  = 10 // MariaDB's undo logs alone cycle through about 4 MB
	fillingPoolMB = 1024

	// PostgreSQL logs a whole page at its first change after a checkpoint, so the log depends on the share of the table
	// that arrives between checkpoints. A thousandth stands for five minutes of a retention of 3.5 days.
	checkpointsPerTable = 1000
	checkpointsPerPhase = 2

	steadyHeader = `
| Database | Ids | Inbox | Events/s | Ratio | p99, ms | Log per event, kB | Reads per event | Reads per purged record | Time per purged record, µs | Bytes per record |
|---|---|---|---|---|---|---|---|---|---|---|
`
)

// steady measures tables that are much larger than the buffer pool, and lose as many records as they gain. It prints the
// table of "A full table" in docs/performance.md. The amount of work follows from -rows, and not from -duration.
func steady(ctx context.Context, b bench) error {
	const phasesThatPurge = 2

	const mostRounds = checkpointsPerTable / checkpointsPerPhase / phasesThatPurge
	if b.rows[0] < checkpointsPerTable || b.rounds > mostRounds {
		return fmt.Errorf("steady needs -rows of at least %d, and -rounds of at most %d", checkpointsPerTable, mostRounds)
	}

	if err := servers.Ensure(ctx, os.Stdout, "mariadb"); err != nil {
		return err
	}

	table := steadyHeader

	for _, engine := range []steadyEngine{steadyPostgres, steadyMariaDB} {
		variants, err := steadyOn(ctx, b, engine)
		if err != nil {
			return fmt.Errorf("steady on %s: %w", engine.name, err)
		}

		for _, v := range variants {
			table += v.markdown()
		}
	}

	fmt.Printf("%s\n```\n%s\n```\n", table, b.command)

	return nil
}

// steadyOn fills the tables with a large buffer pool, which is faster, and then restarts the server with a small pool.
func steadyOn(ctx context.Context, b bench, engine steadyEngine) ([]*steadyVariant, error) {
	dir, err := os.MkdirTemp("", "inbox-steady-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	tables, variants := steadyVariants(engine, b.rows[0])

	err = withServer(ctx, engine.server(dir, fillingPoolMB), func(addr string) error {
		var group errgroup.Group
		for _, table := range tables {
			group.Go(func() error { return table.fill(ctx, addr) })
		}

		return group.Wait()
	})
	if err != nil {
		return nil, err
	}

	return variants, withServer(ctx, engine.server(dir, steadyPoolMB), func(addr string) error {
		return steadyRounds(ctx, addr, variants, b.rounds)
	})
}

func withServer(ctx context.Context, server servers.Server, use func(addr string) error) error {
	if err := server.Start(ctx); err != nil {
		return err
	}

	err := use(server.Addr())

	return firstOf(err, server.Stop(context.WithoutCancel(ctx)))
}

// steadyVariant is one row of the result.
type steadyVariant struct {
	*fullTable
	steadyInbox

	name     string
	setting  string         // appended to the DSN
	baseline *steadyVariant // the hand-written inbox on the same ids; nil for that inbox itself
	db       *sql.DB
	turns    []steadyTurn
}

// steadyTurn is the result of a variant in one round.
type steadyTurn struct{ rate, p99, log, reads, purgeReads, purgeMicros float64 }

func steadyVariants(engine steadyEngine, rows int) (tables []*fullTable, variants []*steadyVariant) {
	for _, ids := range []string{orderedIDs, randomIDs} {
		seen := &fullTable{engine: engine, ids: ids, rows: rows, isHandWritten: true}
		ledger := &fullTable{engine: engine, ids: ids, rows: rows}
		tables = append(tables, seen, ledger)

		baseline := &steadyVariant{fullTable: seen, name: "hand-written"}
		variants = append(variants, baseline, &steadyVariant{fullTable: ledger, name: "library", baseline: baseline})

		if ids != randomIDs {
			continue
		}

		for _, setting := range engine.compressions {
			variants = append(variants, &steadyVariant{
				fullTable: ledger, name: "library, `" + setting + "`", setting: "&" + setting, baseline: baseline,
			})
		}
	}

	return tables, variants
}

func steadyRounds(ctx context.Context, addr string, variants []*steadyVariant, rounds int) (err error) {
	for _, v := range variants {
		if v.db, err = v.engine.open(addr + v.setting); err != nil {
			return err
		}
		defer v.db.Close()

		if err := execAll(ctx, v.db, v.engine.setUp...); err != nil {
			return err
		}

		if v.steadyInbox, err = v.inboxOn(v.db); err != nil {
			return err
		}
	}

	for round := range rounds {
		for i := range variants {
			v := variants[(i+round)%len(variants)]
			if err := v.takeTurn(ctx); err != nil {
				return fmt.Errorf("%s, %s: %w", v.ids, v.name, err)
			}
		}
	}

	return nil
}

// takeTurn has three phases. The server's counters cannot tell events from the purge, so each first runs alone. Then
// both run together, for the rate and the latency.
func (v *steadyVariant) takeTurn(ctx context.Context) error {
	var (
		turn          steadyTurn
		perCheckpoint = v.rows / checkpointsPerTable
		events        = perCheckpoint * checkpointsPerPhase
	)

	// Otherwise each purge would read the index entries of all earlier turns.
	if v.engine.vacuum != "" {
		if err := execAll(ctx, v.db, v.named(v.engine.vacuum)); err != nil {
			return err
		}
	}

	for range checkpointsPerPhase {
		used, err := v.engine.count(ctx, v.db, func() error {
			_, err := v.deliver(perCheckpoint)

			return err
		})
		if err != nil {
			return err
		}

		turn.log += used.log / float64(events)
		turn.reads += used.reads / float64(events)
	}

	purge := func() error { return v.purgeOldest(ctx, events) }

	used, err := v.engine.count(ctx, v.db, func() error {
		start := time.Now()
		err := purge()
		turn.purgeMicros = float64(time.Since(start).Microseconds()) / float64(events)

		return err
	})
	if err != nil {
		return err
	}

	turn.purgeReads = used.reads / float64(events)

	var purging errgroup.Group

	start := time.Now()

	purging.Go(purge)
	turn.p99, err = v.deliver(events)
	err = firstOf(err, purging.Wait())
	turn.rate = float64(events) / time.Since(start).Seconds()
	v.turns = append(v.turns, turn)

	return err
}

// deliver handles new events, and returns the 99th percentile of their durations in milliseconds.
func (v *steadyVariant) deliver(events int) (p99 float64, err error) {
	var group errgroup.Group

	group.SetLimit(consumers)

	took := make([]float64, events)
	for i := range took {
		group.Go(func() error {
			msg := message.NewMessage(v.newID(), []byte(payload))
			start := time.Now()
			_, err := v.handle(msg)
			took[i] = time.Since(start).Seconds() * 1000

			return err
		})
	}

	err = group.Wait()

	slices.Sort(took)

	return took[events*99/100], err
}

func (v *steadyVariant) purgeOldest(ctx context.Context, records int) error {
	deleted, err := v.purge(ctx, v.expire(records))
	if err == nil && deleted != int64(records) {
		return fmt.Errorf("purged %d records, want %d", deleted, records)
	}

	return err
}

// markdown returns the medians of all rounds as a row under [steadyHeader].
func (v *steadyVariant) markdown() string {
	median := func(of func(round int) float64) float64 {
		values := make([]float64, len(v.turns))
		for round := range values {
			values[round] = of(round)
		}

		return results.SpreadOf(values).Median
	}

	ratio := 1.0
	if v.baseline != nil {
		ratio = median(func(r int) float64 { return v.turns[r].rate / v.baseline.turns[r].rate })
	}

	return fmt.Sprintf("| %s | %s | %s | %.0f | %.2f | %.1f | %.2f | %.2f | %.2f | %.0f | %d |\n", v.engine.name, v.ids, v.name,
		median(func(r int) float64 { return v.turns[r].rate }),
		ratio,
		median(func(r int) float64 { return v.turns[r].p99 }),
		median(func(r int) float64 { return v.turns[r].log / 1000 }),
		median(func(r int) float64 { return v.turns[r].reads }),
		median(func(r int) float64 { return v.turns[r].purgeReads }),
		median(func(r int) float64 { return v.turns[r].purgeMicros }),
		v.bytes/v.rows)
}
