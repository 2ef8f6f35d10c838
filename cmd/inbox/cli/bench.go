package cli

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) bench() *cobra.Command {
	var (
		duration time.Duration
		inFlight int
	)

	c := &cobra.Command{
		Use:   "bench",
		Short: "Measure how fast this database is",
		Long: `Measure how fast this database is, with separate tables that are removed at the
end, also after an interruption.

It compares transactions of one INSERT without an inbox, the same transactions
with an inbox, and duplicates. This puts load on the database. Compare the
ratios rather than the rates, which depend on what else the machine is doing.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if duration <= 0 || inFlight < 1 {
				return usage("--duration and --in-flight must be positive")
			}

			return a.measure(c.Context(), duration, inFlight)
		},
	}
	duration = 2 * time.Second
	c.Flags().Var((*durationFlag)(&duration), "duration", "length of each of the nine measurements")
	c.Flags().IntVar(&inFlight, "in-flight", 16, "how many events are handled at once")

	return c
}

// measure creates the tables of the benchmark, measures the contestants, prints their rates, and drops the tables.
func (a *app) measure(ctx context.Context, duration time.Duration, inFlight int) (err error) {
	dsn, err := a.dsn()
	if err != nil {
		return err
	}

	table := fmt.Sprintf("inbox_bench_%x", rand.Uint32())
	if schema, _, ok := strings.Cut(a.flags.table, "."); ok { // the role may have privileges in this schema only
		table = schema + "." + table
	}

	db, ib, err := a.connectTo(ctx, dsn, table,
		inbox.WithConsumer(func(*message.Message) string { return "bench" }),
		inbox.WithLogger(watermill.NopLogger{})) // the duplicates are deliberate, and a failure ends the command
	if err != nil {
		return err
	}

	db.SetMaxOpenConns(inFlight)
	db.SetMaxIdleConns(inFlight)

	defer func() { err = errors.Join(err, dropAll(context.WithoutCancel(ctx), db, dsn, table)) }()

	if err := ib.Migrate(ctx); err != nil {
		return err
	}

	effects := quoteTable(dsn, table+"_effects")
	if _, err := db.ExecContext(ctx, `CREATE TABLE `+effects+` (id text)`); err != nil {
		return err
	}

	contestants := newContestants(db, ib, effects)

	rates, err := a.meanRates(ctx, contestants, duration, inFlight)
	if err != nil {
		return err
	}

	return a.printRates(contestants, rates)
}

// contestant is one of the kinds of transaction that the benchmark compares.
type contestant struct {
	name string
	do   func(ctx context.Context) error
}

// newContestants returns the three kinds of transaction. The first two insert one row into the table effects, and the
// third skips that INSERT as a duplicate. The first is the baseline for the ratios.
func newContestants(db *sql.DB, ib *inbox.Inbox, effects string) []contestant {
	insert := `INSERT INTO ` + effects + ` (id) VALUES ('x')`
	handler := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		tx, _ := inbox.TxFromContext(msg.Context())
		_, err := tx.ExecContext(msg.Context(), insert)

		return nil, err
	})
	known := uuid.Must(uuid.NewV7()).String() // every delivery of this id but the first is a duplicate

	return []contestant{
		{"without an inbox", func(ctx context.Context) error { return insertWithoutInbox(ctx, db, insert) }},
		{
			"with an inbox",
			func(ctx context.Context) error { return handle(ctx, handler, uuid.Must(uuid.NewV7()).String()) },
		},
		{"duplicates", func(ctx context.Context) error { return handle(ctx, handler, known) }},
	}
}

// meanRates measures each contestant in three rounds, and returns its mean rate.
func (a *app) meanRates(
	ctx context.Context, contestants []contestant, duration time.Duration, inFlight int,
) ([]float64, error) {
	const rounds = 3

	rates := make([]float64, len(contestants))
	bar := a.progress("measured", int64(rounds*len(contestants)))

	for round := range rounds {
		for i := range contestants {
			// Each round starts with another contestant, so that the order favours none of them.
			c := (i + round) % len(contestants)

			rate, err := a.rate(ctx, contestants[c], duration, inFlight)
			if err != nil {
				bar.end()

				return nil, err
			}

			rates[c] += rate / rounds
			bar.at(int64(round*len(contestants) + i + 1))
		}
	}

	bar.end()

	return rates, nil
}

// rate repeats c.do for the duration, and returns the calls per second. inFlight is the number of concurrent calls.
func (a *app) rate(ctx context.Context, c contestant, duration time.Duration, inFlight int) (float64, error) {
	var (
		all  sync.WaitGroup
		done atomic.Int64
	)

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	end := time.Now().Add(duration)
	for range inFlight {
		all.Go(func() {
			for ctx.Err() == nil && time.Now().Before(end) {
				if err := c.do(ctx); err != nil {
					cancel(err)
				}

				done.Add(1)
				a.waits.advance()
			}
		})
	}

	all.Wait()

	return float64(done.Load()) / duration.Seconds(), context.Cause(ctx)
}

func insertWithoutInbox(ctx context.Context, db *sql.DB, insert string) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // does nothing after the commit

	if _, err := tx.ExecContext(ctx, insert); err != nil {
		return err
	}

	return tx.Commit()
}

func handle(ctx context.Context, h message.HandlerFunc, id string) error {
	msg := message.NewMessage(watermill.NewUUID(), nil)
	msg.Metadata["event_id"] = id
	msg.SetContext(ctx)
	_, err := h(msg)

	return err
}

// quoteTable quotes the name of a table, which may include its schema, for the database of a DSN.
func quoteTable(dsn, table string) string {
	quote := `"`
	if isMySQL(dsn) {
		quote = "`"
	}

	return quote + strings.ReplaceAll(table, ".", quote+"."+quote) + quote
}

// dropAll drops the tables of the benchmark.
func dropAll(ctx context.Context, db *sql.DB, dsn, table string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	var errs []error

	suffixes := []string{
		"", "_outputs", "_payloads", "_failures", "_steps", "_upkeep", "_migrations", "_fingerprints", "_waiting",
		"_effects",
	}
	for _, suffix := range suffixes {
		_, err := db.ExecContext(ctx, `DROP TABLE IF EXISTS `+quoteTable(dsn, table+suffix))
		errs = append(errs, err)
	}

	return errors.Join(errs...)
}

func (a *app) printRates(contestants []contestant, rates []float64) error {
	if a.flags.json {
		object := make(map[string]float64)
		for i, c := range contestants {
			object[c.name] = rates[i]
		}

		return a.printJSON(object)
	}

	var rows [][]string
	for i, c := range contestants {
		rows = append(rows, []string{c.name, fmt.Sprintf("%.0f", rates[i]), fmt.Sprintf("%.2f", rates[i]/rates[0])})
	}

	return a.print(a.formatTable("TRANSACTIONS A_SECOND RATIO", rows))
}
