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

// MakePartitions creates partitions while consumers use the ledger. To attach a partition, PostgreSQL would lock the
// default partition and scan it for events of the period. A constraint that excludes the period avoids the scan (8 ms
// instead of a second for 10 million rows), and can be validated while consumers work. So there are these steps, each
// in a transaction of its own:
//
//  1. Add the constraint to the default partition. One constraint covers all new partitions.
//  2. Validate the constraint, which reads the default partition once.
//  3. Create and attach a partition. This step is repeated for each range.
//  4. Remove the constraint.
//
// nextStep derives each step from the catalog. So if the process dies, the next process continues.
//
// The constraint refuses every event of a period until the period's partition exists. So it is dropped after a failure,
// even if ctx has ended. If that fails too, the error says how to drop it. After a crash, the first process whose event
// is refused drops it, see [store.DB.Retry].
func (e Engine) MakePartitions(ctx context.Context, run store.Run, ranges []store.Range) (err error) {
	var dropConstraint string // the statement for the error text; "" until a step has begun

	for done := false; !done && err == nil; {
		err = run(ctx, shortStatements, func(tx *store.Tx) (err error) {
			dropConstraint = fillPartitionSQL(tx.Tables, noPartition, dropConstraintSQL)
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

// step is one transaction of MakePartitions.
type step struct {
	kind       stepKind
	partition  store.Range // the partition that attachPartition creates
	statements []string
}

type stepKind int

// The kinds of steps, in their order.
const (
	nothingToDo stepKind = iota
	addConstraint
	validateConstraint
	attachPartition
	removeConstraint
)

// runNextStep runs the next step of MakePartitions. It plans the step without locks first, so that nobody waits if
// there is nothing to do. If the plan differs once it has the locks, another process has run the step, and the caller
// tries again.
func runNextStep(ctx context.Context, tx *store.Tx, ranges []store.Range) (done bool, err error) {
	// Planning takes a shared lock on the default partition, which the holder of the maintenance lock may need
	// exclusively. Rolling back to the savepoint releases the shared lock before the wait.
	if err := execPartitionSQL(ctx, tx, noPartition, `SAVEPOINT look`); err != nil {
		return false, err
	}

	planned, err := nextStep(ctx, tx, ranges)
	if err != nil {
		return false, err
	}

	if planned.kind == nothingToDo {
		return true, nil
	}

	if err := execPartitionSQL(ctx, tx, noPartition, `ROLLBACK TO SAVEPOINT look`); err != nil {
		return false, err
	}

	// Lock the ledger before its partitions, in the same order as claims do.
	if err := lockAgainstMaintenance(ctx, tx, `ONLY {ledger}, ONLY {default}`); err != nil {
		return false, err
	}

	if planned.kind == addConstraint { // no event of the periods may arrive between the check and the constraint
		if err := execPartitionSQL(ctx, tx, noPartition,
			`LOCK TABLE ONLY {default} IN ACCESS EXCLUSIVE MODE`); err != nil {
			return false, err
		}
	}

	next, err := nextStep(ctx, tx, ranges)
	if err == nil && next.kind == planned.kind {
		err = execPartitionSQL(ctx, tx, next.partition, next.statements...)
	}

	return false, err
}

// nextStep derives the next step from the catalog.
func nextStep(ctx context.Context, tx *store.Tx, ranges []store.Range) (step, error) {
	missing, err := missingRanges(ctx, tx, ranges)
	if err != nil {
		return step{}, err
	}

	c, err := readConstraint(ctx, tx)
	if err != nil {
		return step{}, err
	}

	switch {
	case len(missing) == 0 && !c.exists:
		return step{kind: nothingToDo}, nil
	case len(missing) == 0:
		return step{kind: removeConstraint, statements: []string{dropConstraintSQL}}, nil
	case !c.covers(missing[0]) || c.isAbandoned(ranges[0]):
		return step{kind: addConstraint, statements: addConstraintStatements(missing)}, nil
	case !c.validated:
		return step{kind: validateConstraint, statements: []string{
			`SET LOCAL statement_timeout = 0`, `ALTER TABLE {default} VALIDATE CONSTRAINT partitions_being_made`,
		}}, nil
	default:
		return step{kind: attachPartition, partition: missing[0], statements: []string{
			`CREATE TABLE {partition} (LIKE {ledger} INCLUDING ALL)`,
			giveToOwner,
			protectLike("{partition}", "{ledger}"),
			processedIndex,
			`ALTER TABLE {ledger} ATTACH PARTITION {partition} FOR VALUES FROM ('{from}') TO ('{to}')`,
		}}, nil
	}
}

// constraint is the state of partitions_being_made, the constraint on the default partition.
type constraint struct {
	exists     bool
	validated  bool
	partitions string // the constraint's comment: the names of the partitions that it covers, oldest first
}

func readConstraint(ctx context.Context, tx *store.Tx) (c constraint, err error) {
	const query = `SELECT COALESCE(obj_description(oid, 'pg_constraint'), ''), convalidated
		FROM pg_catalog.pg_constraint WHERE conrelid = '{default}'::regclass AND conname = 'partitions_being_made'`

	err = tx.Each(ctx, func(rows *sql.Rows) error {
		c.exists = true

		return rows.Scan(&c.partitions, &c.validated)
	}, fillPartitionSQL(tx.Tables, noPartition, query))

	return c, err
}

// covers reports whether the constraint exists and keeps the events of r out of the default partition.
func (c constraint) covers(r store.Range) bool { return strings.Contains(c.partitions, r.Name) }

// isAbandoned reports whether the constraint is not validated and begins before the first wanted range. A dead process
// has then left it for periods that may have begun, so it has to be replaced. A validated constraint is kept even in
// that case, because the remaining steps are quick.
func (c constraint) isAbandoned(first store.Range) bool {
	return !c.validated && c.partitions < first.Name // the names sort by time
}

// addConstraintStatements returns the statements that add or replace the constraint, so that it covers the ranges.
func addConstraintStatements(ranges []store.Range) []string {
	names := ""
	for _, r := range ranges {
		names += r.Name + " "
	}

	return []string{
		`ALTER TABLE {default} DROP CONSTRAINT IF EXISTS partitions_being_made,
				ADD CONSTRAINT partitions_being_made CHECK (` + outsideRanges(ranges) + `) NOT VALID`,
		`COMMENT ON CONSTRAINT partitions_being_made ON {default} IS '` + names + `'`,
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

	numbers, err := store.Rows(ctx, tx, store.ScanValue[int], fillPartitionSQL(tx.Tables, noPartition,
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

const (
	// dropConstraintSQL lets the default partition accept all events again.
	dropConstraintSQL = `ALTER TABLE {default} DROP CONSTRAINT IF EXISTS partitions_being_made`
	// giveToOwner lets the owner of the ledger drop a partition that another role has made.
	giveToOwner = `DO $$ BEGIN EXECUTE (SELECT format('ALTER TABLE {partition} OWNER TO %I', pg_get_userbyid(relowner))
		FROM pg_catalog.pg_class WHERE oid = '{ledger}'::regclass); END $$`
	// processedIndex makes a small index, a few bytes per megabyte of the partition. It finds events that were
	// processed lately, since rows are written roughly in the order of processed_at.
	processedIndex = `CREATE INDEX IF NOT EXISTS {processed} ON {partition} USING brin (processed_at) WITH (pages_per_range = 32)`
)
