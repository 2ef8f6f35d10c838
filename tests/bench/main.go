// Bench measures what an inbox costs and what it gains. It starts its own PostgreSQL server and brokers, and MariaDB for
// the driver mysql, which the groups up to coldstart have, except connector and pgxpool.
//
//	go run ./bench -group transactions,brokers -rounds 5 -duration 1s
//
// -group takes one or several of these groups, or "all":
//
//   - adoption: a service behind Kafka before and after the README's diff, also with the preset and with batching
//   - connector: the same service on pgxinbox.Pipelined, beside a hand-written inbox
//   - pgxpool: a service on a pgx pool before and after pgxinbox.New
//   - ordering: Inbox.AddHandler with and without an ordering key, behind Kafka
//   - transactions: handlers with and without an inbox
//   - batching: several kinds of handlers with and without batching, at several round-trip times
//   - joining: statements through Inbox.DB, and directly on the transaction
//   - rereading: a GORM handler that finds, creates and reads, with 16 in flight
//   - contention: 8 handlers and 2 web clients that lock the same rows, in transactions of 15 statements at 1 ms
//   - webquery: the microseconds that Inbox.DB adds to an unprepared query outside of a handler
//   - rows: the processor time of wide rows, many rows, large values, arrays and JSON, against the plain pool
//   - publishing: handlers that publish, with and without the deletion of published messages
//   - duplicates: two and four instances that publish, on a backlog with a producer's duplicates
//   - cost: processor time and allocations per event, against the shortest hand-written inbox
//   - coldstart: a new inbox that gets 30,000 messages at once, per second of -duration
//   - requests: web requests beside a backlog of slow handlers, on pools of 4 connections and on SQLite
//   - pipeline: store-then-process and River, from arrival to committed effect
//   - pages: how long the console's pages take with many dead letters: a million per second of -duration
//   - memory: the peak heap beside a backlog of large messages, and beside ten times as many
//   - upkeep: ledgers of several sizes: new events, duplicates, purging, and purging while consumers work
//   - steady: full tables on PostgreSQL and MariaDB with small buffer pools, with random and time-ordered ids
//   - vacuum: how settings of autovacuum affect the table of stored messages, with a backlog of -rows
//   - brokers: handlers behind Kafka, RabbitMQ and NATS
//   - serial: one call at a time behind the same brokers, and the options that ask for more
//   - many: handlers for many messages at once, behind the same brokers
//
// The speed of a shared machine changes over time. So in each round, all variants run one after another, in an order
// that rotates, and ratios are taken within a round. What counts is the median ratio to the first variant, and its
// spread. Rates only show the order of magnitude.
//
// With -json the results are written to a file, from which bench/report makes tables and charts.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"

	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/bench/results"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

type benchGroup struct {
	name string
	run  func(ctx context.Context, b bench) error
}

var groups = []benchGroup{
	{"adoption", adoption},
	{"connector", connector},
	{"pgxpool", onPgxPool},
	{"ordering", ordering},
	{"transactions", transactions},
	{"batching", sharing},
	{"joining", joining},
	{"rereading", rereading},
	{"contention", contention},
	{"webquery", webQuery},
	{"rows", rowCosts},
	{"publishing", publishing},
	{"duplicates", duplicates},
	{"cost", cost},
	{"coldstart", coldStart},
	{"requests", webRequests},
	{"pipeline", pipeline},
	{"pages", pages},
	{"memory", memory},
	{"upkeep", upkeep},
	{"steady", steady},
	{"vacuum", vacuum},
	{"brokers", brokers},
	{"serial", serial},
	{"many", many},
}

func groupNames() (names words) {
	for _, group := range groups {
		names = append(names, group.name)
	}

	return names
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	if err := start(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context, args []string) error {
	set, err := parse(args)
	if err != nil {
		return err
	}

	if set.postgres != "" {
		return runOnExisting(ctx, set)
	}

	return run(ctx, set)
}

// runOnExisting runs the group cost on the server of -postgres. It neither reconfigures nor measures that server.
func runOnExisting(ctx context.Context, set settings) error {
	if set.profile != "" {
		if err := os.MkdirAll(set.profile, 0o755); err != nil {
			return err
		}
	}

	return cost(ctx, bench{settings: set, addr: set.postgres, meter: &meter{}, group: "cost"})
}

func run(ctx context.Context, set settings) (err error) {
	if err := servers.Ensure(ctx, os.Stdout, "postgres"); err != nil {
		return err
	}

	dir, err := os.MkdirTemp("", "inbox-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	if err := os.Chmod(dir, 0o755); err != nil { // the server may run as another user
		return err
	}

	server := servers.NewPostgres(dir, "fsync=on")
	if err := server.Start(ctx); err != nil {
		return err
	}
	defer func() { err = firstOf(err, server.Stop(context.WithoutCancel(ctx))) }()

	b := bench{settings: set, addr: server.Addr(), machine: describe()}

	if slices.Contains(set.drivers, "mysql") {
		if err := servers.Ensure(ctx, os.Stdout, "mariadb"); err != nil {
			return err
		}

		server := servers.NewMariaDB(filepath.Join(dir, "mariadb"), servers.SyncCommits)
		if err := server.Start(ctx); err != nil {
			return err
		}
		defer func() { err = firstOf(err, server.Stop(context.WithoutCancel(ctx))) }()

		b.mariadb = server.Addr() + "&interpolateParams=true"
	}

	db, err := b.open("pgx")
	if err != nil {
		return err
	}
	defer db.Close()

	if set.profile != "" {
		if err := firstOf(os.MkdirAll(set.profile, 0o755), collectStatements(ctx, server, db)); err != nil {
			return err
		}
	}

	if b.meter, err = newMeter(ctx, db); err != nil {
		return err
	}

	if b.machine.Servers["postgres"], err = postgresVersion(ctx, db); err != nil {
		return err
	}

	fmt.Printf("PostgreSQL with fsync on, and %d processors for it and for this program; %d rounds of %s\n",
		runtime.NumCPU(), set.rounds, set.duration)

	for _, group := range groups {
		if !slices.Contains(set.groups, group.name) {
			continue
		}

		b.group = group.name
		begun := time.Now()

		if err := group.run(ctx, b); err != nil {
			return err
		}

		fmt.Printf("\n%s took %s\n", group.name, time.Since(begun).Round(time.Second))
	}

	return nil
}

// bench is what all groups use.
type bench struct {
	settings

	addr    string
	mariadb string // the address, if there is the driver mysql
	meter   *meter
	machine results.Machine
	group   string // the one that is running
}

func (b bench) open(driver string) (*sql.DB, error) {
	if driver == "mysql" {
		return sql.Open(driver, b.mariadb)
	}

	if driver == pipelined {
		return pgxinbox.Open(b.addr)
	}

	return sql.Open(sqlDrivers[driver], b.addr)
}

// compare measures, prints the results, and writes them to the file of -json.
func (b bench) compare(ctx context.Context, c comparison) ([][]sample, error) {
	samples, err := c.measure(ctx, b.meter, b.rounds)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.title, err)
	}

	contestants := c.contestants(samples)
	fmt.Print(table(c.title, contestants))

	if err := b.profileAll(ctx, c); err != nil {
		return nil, fmt.Errorf("profiling %s: %w", c.title, err)
	}

	if b.json == "" {
		return samples, nil
	}

	return samples, results.Add(b.json, b.machine, results.Comparison{
		Group: b.group, Title: c.title, Date: time.Now().UTC().Truncate(time.Second),
		Command: b.command, Rounds: b.rounds, Contestants: contestants,
	})
}

func (b bench) profileAll(ctx context.Context, c comparison) error {
	if b.profile == "" {
		return nil
	}

	b.meter.warming = true
	defer func() { b.meter.profiling = nil }()

	for v, variant := range c.variants {
		b.meter.profiling = newProfiling(b.profile, b.meter.db, b.group, c.title, variant.name)
		if err := c.run(ctx, b.meter, v); err != nil {
			return err
		}
	}

	return nil
}

func firstOf(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}

	return nil
}

func execAll(ctx context.Context, db *sql.DB, statements ...string) error {
	for _, statement := range statements {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("%.60s: %w", statement, err)
		}
	}

	return nil
}
