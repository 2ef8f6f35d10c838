package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// The statements in this file are chosen for their locks:
//   - ATTACH PARTITION lets consumers use the ledger, but locks the default partition. It also scans that partition,
//     unless a constraint proves that it has no rows of the period.
//   - CREATE TABLE ... PARTITION OF, DETACH and DROP lock the whole ledger exclusively.
//   - DETACH ... CONCURRENTLY does not work with a default partition.
//   - TRUNCATE locks only one partition. Nobody uses an old partition, so TRUNCATE is used to free its space.
//
// See https://www.postgresql.org/docs/current/sql-altertable.html and
// https://www.postgresql.org/docs/current/explicit-locking.html.

// lockWait limits a statement's wait for a lock, and lockTime limits a whole statement that holds a lock which others
// need. Both are short, because in PostgreSQL everybody queues behind a transaction that waits for a lock.
const (
	lockWait = 50 * time.Millisecond
	lockTime = 2 * lockWait
)

var (
	shortStatements = store.Limits{Lock: lockWait, Statement: lockTime}
	longStatements  = store.Limits{Lock: lockWait}
)

const (
	inRange = `key >= '{from}' AND key < '{to}'`
	// openDefault lets the default partition accept all events again; see MakePartitions for the constraint.
	openDefault = `ALTER TABLE {default} DROP CONSTRAINT IF EXISTS partitions_being_made`
	// giveToOwner lets the owner of the ledger drop a partition that another role has made.
	giveToOwner = `DO $$ BEGIN EXECUTE (SELECT format('ALTER TABLE {partition} OWNER TO %I', pg_get_userbyid(relowner))
		FROM pg_catalog.pg_class WHERE oid = '{ledger}'::regclass); END $$`
	// processedIndex makes a small index, a few bytes per megabyte of the partition. It finds events that were
	// processed lately, since rows are written roughly in the order of processed_at.
	processedIndex = `CREATE INDEX IF NOT EXISTS {processed} ON {partition} USING brin (processed_at) WITH (pages_per_range = 32)`
)

// fillRange replaces the placeholders for a partition, and those for tables.
func fillRange(t store.Tables, r store.Range, statement string) string {
	return t.Fill(strings.NewReplacer(
		"{partition}", t.Partition(r.Name).String(), "{default}", t.Default().String(),
		"{processed}", store.Quote(strings.Replace(r.Name, t.Ledger.Name+"_p_", t.Ledger.Name+"_b_", 1)),
		"{from}", r.From.String(), "{to}", r.To.String(),
	).Replace(statement))
}

// execOnRange runs statements after filling in the placeholders of a partition.
func execOnRange(ctx context.Context, tx *store.Tx, r store.Range, statements ...string) error {
	for _, statement := range statements {
		if err := tx.Run(ctx, fillRange(tx.Tables, r, statement)); err != nil {
			return fmt.Errorf("%.60s: %w", statement, err)
		}
	}

	return nil
}

// askAboutRange runs a boolean query after filling in the placeholders of a partition.
func askAboutRange(ctx context.Context, tx *store.Tx, r store.Range, question string, args ...any) (bool, error) {
	return store.Get[bool](ctx, tx, fillRange(tx.Tables, r, question), args...)
}

// Partitions lists the ledger's partitions, and keeps other sessions from dropping partitions until the transaction
// ends.
func (Engine) Partitions(ctx context.Context, tx *store.Tx) ([]store.Partition, error) {
	if err := execOnRange(ctx, tx, store.Range{}, `LOCK TABLE ONLY {ledger} IN ACCESS SHARE MODE`); err != nil {
		return nil, err
	}

	return store.Rows(ctx, tx, func(rows *sql.Rows, p *store.Partition) error {
		var from, to sql.NullString

		err := rows.Scan(&p.Name, &from, &to, &p.Rows, &p.Bytes)
		p.Bounded = from.Valid && to.Valid
		if p.Bounded && err == nil {
			err = errors.Join(p.From.Scan(from.String), p.To.Scan(to.String))
		}

		return err
	},
		`SELECT c.relname, substring(b.bound FROM 'FROM [(]''([^'']*)''[)]'),
			substring(b.bound FROM 'TO [(]''([^'']*)''[)]'),
			GREATEST(c.reltuples, 0)::bigint, COALESCE(pg_catalog.pg_total_relation_size(c.oid), 0)
		FROM pg_catalog.pg_inherits AS i JOIN pg_catalog.pg_class AS c ON c.oid = i.inhrelid,
			LATERAL (SELECT pg_catalog.pg_get_expr(c.relpartbound, c.oid) AS bound) AS b
		WHERE i.inhparent = '{ledger}'::regclass AND b.bound IS NOT NULL -- or it was dropped just now
		ORDER BY b.bound = 'DEFAULT', b.bound`)
}

// Describe reports whether a partition has unprocessed events, and when its last event was processed. It reads through
// the ledger, since only the owner may read a partition directly. The time comes from processedIndex; the default
// partition has no such index, so its time is 0.
func (Engine) Describe(
	ctx context.Context, tx *store.Tx, p store.Partition, all []store.Partition,
) (unprocessed bool, newest store.Time, err error) {
	within := inRange

	if !p.Bounded {
		var periods []store.Range

		for _, other := range all {
			if other.Bounded {
				periods = append(periods, other.Range)
			}
		}

		// A converted legacy ledger has two unbounded partitions, so tableoid tells them apart.
		within = outsideRanges(periods) + ` AND tableoid = '{partition}'::regclass`
	}

	// The ORDER BY forces the index of unprocessed events.
	unprocessed, err = askAboutRange(ctx, tx, p.Range,
		`SELECT true FROM {ledger} WHERE `+within+` AND processed_at IS NULL ORDER BY received_at, key LIMIT 1`)
	if err != nil || !p.Bounded {
		return unprocessed, 0, err
	}

	if err := useBRIN(ctx, tx); err != nil {
		return unprocessed, 0, err
	}

	// The rows on the last pages are among the newest. The index finds any newer rows.
	newest, err = store.Get[store.Time](ctx, tx, fillRange(tx.Tables, p.Range, `WITH size AS (
			SELECT pg_catalog.pg_relation_size('{partition}') / current_setting('block_size')::bigint AS pages
		), last AS MATERIALIZED (
			SELECT max(processed_at) AS at FROM {ledger} WHERE `+inRange+` AND ctid = ANY(ARRAY(
				SELECT format('(%s,%s)', page, item)::tid
				FROM size, generate_series(GREATEST(pages - 4, 0), pages - 1) AS page,
					generate_series(1, 200) AS item))
		)
		SELECT (extract(epoch FROM max(processed_at)) * 1000000)::bigint FROM {ledger}
		WHERE `+inRange+` AND processed_at >= COALESCE((SELECT at FROM last), '-infinity')`))

	return unprocessed, newest, err
}

// useBRIN makes other indexes too expensive. Without statistics, the planner would read all keys of a period.
func useBRIN(ctx context.Context, tx *store.Tx) error {
	return tx.Run(ctx,
		`SELECT set_config('enable_bitmapscan', 'on', true), set_config('cpu_index_tuple_cost', '1000', true)`)
}

// MakePartitions creates partitions in steps, with a transaction for each step. To attach a partition, PostgreSQL would
// lock the default partition and scan it for events of the period. A constraint that excludes the period avoids the
// scan (8 ms instead of a second for 10 million rows), and can be validated while consumers work. One constraint covers
// all new partitions, so the default partition is read once.
//
// The constraint refuses every event of a period until the period's partition exists. So it is dropped after a failure,
// even if ctx has ended. If that fails too, the error says how to drop it. If the process dies, the next process
// continues.
func (e Engine) MakePartitions(ctx context.Context, run store.Run, ranges []store.Range) (err error) {
	var dropConstraint string // the statement for the error text; "" until a step has begun

	for done := false; !done && err == nil; {
		err = run(ctx, shortStatements, func(tx *store.Tx) (err error) {
			dropConstraint = fillRange(tx.Tables, store.Range{}, openDefault)
			done, err = runNextStep(ctx, tx, ranges)

			return err
		})
	}

	hasBegun := dropConstraint != ""
	mayLeaveConstraint := err != nil && len(ranges) > 0 && hasBegun
	if !mayLeaveConstraint {
		return err
	}

	// The timeout is shorter than the upkeep's lease.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()

	failed := e.MakePartitions(ctx, run, nil) // without ranges, this only drops the constraint
	if failed != nil {
		failed = fmt.Errorf(
			"events may be refused from the next period on, unless Migrate succeeds before or you run %s: %w",
			dropConstraint, failed)
	}

	return errors.Join(err, failed)
}

// runNextStep runs the next step of MakePartitions. It plans the step without locks first, so that nobody waits if
// there is nothing to do. If the plan differs once it has the locks, another process has run the step, and the caller
// tries again.
func runNextStep(ctx context.Context, tx *store.Tx, ranges []store.Range) (done bool, err error) {
	// Planning takes a shared lock on the default partition, which the holder of the maintenance lock may need
	// exclusively. Rolling back to the savepoint releases the shared lock before the wait.
	if err := execOnRange(ctx, tx, store.Range{}, `SAVEPOINT look`); err != nil {
		return false, err
	}

	planned, err := nextStep(ctx, tx, ranges)
	if err != nil {
		return false, err
	}

	if planned.name == noStep {
		return true, nil
	}

	if err := execOnRange(ctx, tx, store.Range{}, `ROLLBACK TO SAVEPOINT look`); err != nil {
		return false, err
	}

	// Lock the ledger before its partitions, in the same order as claims do.
	if err := lockAgainstMaintenance(ctx, tx, `ONLY {ledger}, ONLY {default}`); err != nil {
		return false, err
	}

	if planned.name == "close" { // no event of the periods may arrive between the check and the constraint
		if err := execOnRange(ctx, tx, store.Range{},
			`LOCK TABLE ONLY {default} IN ACCESS EXCLUSIVE MODE`); err != nil {
			return false, err
		}
	}

	next, err := nextStep(ctx, tx, ranges)
	if err == nil && next.name == planned.name {
		err = execOnRange(ctx, tx, next.partition, next.statements...)
	}

	return false, err
}

// step is one transaction of MakePartitions. The order is close (add the constraint), validate, attach (once per
// partition) and open (drop the constraint).
type step struct {
	name       string
	partition  store.Range
	statements []string
}

// noStep is the name of the zero step, which means that there is nothing to do.
const noStep = ""

// nextStep derives the next step from the catalog. The constraint's comment lists the partitions that it covers.
func nextStep(ctx context.Context, tx *store.Tx, ranges []store.Range) (next step, err error) {
	missing, err := missingRanges(ctx, tx, ranges)
	if err != nil {
		return next, err
	}

	var (
		closed, validated bool
		names             string
	)

	err = tx.Each(ctx, func(rows *sql.Rows) error {
		closed = true

		return rows.Scan(&names, &validated)
	}, fillRange(tx.Tables, store.Range{}, `SELECT COALESCE(obj_description(oid, 'pg_constraint'), ''), convalidated
		FROM pg_catalog.pg_constraint WHERE conrelid = '{default}'::regclass AND conname = 'partitions_being_made'`))

	switch {
	case err != nil || (len(missing) == 0 && !closed):
		return next, err
	case len(missing) == 0:
		return step{"open", store.Range{}, []string{openDefault}}, nil
	case !strings.Contains(names, missing[0].Name) || (!validated && names < ranges[0].Name):
		// The constraint must be added or replaced in two cases. First, it is missing or does not cover the next
		// partition. Second, it is not validated and begins before the first range (the names sort by time): a dead
		// process has left it for periods that may have begun. A validated constraint is kept in the second case,
		// because the remaining steps are quick.
		names = ""
		for _, r := range missing {
			names += r.Name + " "
		}

		return step{"close", store.Range{}, []string{
			`ALTER TABLE {default} DROP CONSTRAINT IF EXISTS partitions_being_made,
				ADD CONSTRAINT partitions_being_made CHECK (` + outsideRanges(missing) + `) NOT VALID`,
			`COMMENT ON CONSTRAINT partitions_being_made ON {default} IS '` + names + `'`,
		}}, nil
	case !validated:
		return step{"validate", store.Range{}, []string{
			`SET LOCAL statement_timeout = 0`, `ALTER TABLE {default} VALIDATE CONSTRAINT partitions_being_made`,
		}}, nil
	default:
		return step{"attach", missing[0], []string{
			`CREATE TABLE {partition} (LIKE {ledger} INCLUDING ALL)`,
			giveToOwner,
			protectLike("{partition}", "{ledger}"),
			processedIndex,
			`ALTER TABLE {ledger} ATTACH PARTITION {partition} FOR VALUES FROM ('{from}') TO ('{to}')`,
		}}, nil
	}
}

// missingRanges returns the ranges that need a partition. It skips a range if the default partition already has an
// event in it, that is, an event dated in the future.
func missingRanges(ctx context.Context, tx *store.Tx, ranges []store.Range) (missing []store.Range, err error) {
	args := columnArrays(ranges, 3, func(r store.Range) []string {
		return []string{tx.Tables.Partition(r.Name).String(), r.From.String(), r.To.String()}
	})

	// Check the catalog first: only the owner may read the default partition, and other roles must not fail if all
	// partitions exist.
	made, err := store.Get[bool](ctx, tx,
		`SELECT COALESCE(bool_and(to_regclass(r.name) IS NOT NULL), true) FROM unnest($1::text[]) AS r (name)`,
		args[0])
	if err != nil || made {
		return nil, err
	}

	numbers, err := store.Rows(ctx, tx, store.ScanValue[int], fillRange(tx.Tables, store.Range{},
		`SELECT r.n FROM unnest($1::text[], $2::uuid[], $3::uuid[]) WITH ORDINALITY AS r (name, first, next, n)
		WHERE to_regclass(r.name) IS NULL
			AND (SELECT true FROM ONLY {default} AS d WHERE d.key >= r.first AND d.key < r.next LIMIT 1) IS NULL
		ORDER BY r.n`), args...)
	if err != nil {
		return nil, err
	}

	for _, n := range numbers {
		missing = append(missing, ranges[n-1])
	}

	return missing, nil
}

// outsideRanges returns the condition that a key is in none of the ranges, which must be sorted. It merges adjacent
// ranges.
func outsideRanges(ranges []store.Range) string {
	conditions := []string{"true"}

	for len(ranges) > 0 {
		n := 1
		for n < len(ranges) && ranges[n].From == ranges[n-1].To {
			n++
		}

		conditions = append(conditions, fmt.Sprintf("(key < '%s' OR key >= '%s')", ranges[0].From, ranges[n-1].To))
		ranges = ranges[n:]
	}

	return strings.Join(conditions, " AND ")
}

// lockAgainstMaintenance keeps other sessions from altering, attaching or vacuuming tables. It never blocks consumers,
// even while it waits. A later exclusive lock then waits only for consumers, so a short timeout suffices. PostgreSQL
// cancels an autovacuum that is in the way, but only after deadlock_timeout, a second by default.
func lockAgainstMaintenance(ctx context.Context, tx *store.Tx, tables string) error {
	var lock, statement string

	err := tx.Each(ctx, func(rows *sql.Rows) error { return rows.Scan(&lock, &statement) },
		`SELECT current_setting('lock_timeout'), current_setting('statement_timeout')`)
	if err != nil {
		return err
	}

	const limit = `SELECT set_config('lock_timeout', '%s', true), set_config('statement_timeout', '%s', true)`

	return execOnRange(ctx, tx, store.Range{}, fmt.Sprintf(limit, "1min", "0"),
		`LOCK TABLE `+tables+` IN SHARE UPDATE EXCLUSIVE MODE`,
		fmt.Sprintf(limit, lock, statement))
}

const (
	isEmpty       = `SELECT NOT EXISTS (SELECT FROM {partition})`
	lockPartition = `LOCK TABLE ONLY {partition} IN ACCESS EXCLUSIVE MODE`
)

// runIfDue runs a statement on a partition if isDue returns true. It calls isDue twice: first without locks, so that
// nobody waits needlessly, and then under the locks, with a short timeout.
func runIfDue(
	ctx context.Context,
	run store.Run,
	r store.Range,
	isDue func(tx *store.Tx) (bool, error),
	statement string,
	locks ...string,
) (due bool, err error) {
	look := func(tx *store.Tx) (err error) {
		due, err = isDue(tx)

		return err
	}

	err = run(ctx, store.Limits{}, look)
	if err != nil || !due {
		return false, err
	}

	err = run(ctx, shortStatements, func(tx *store.Tx) error {
		if err := execOnRange(ctx, tx, r, locks...); err != nil {
			return err
		}

		if err := look(tx); err != nil || !due {
			return err
		}

		return execOnRange(ctx, tx, r, statement)
	})

	return due && err == nil, err
}
