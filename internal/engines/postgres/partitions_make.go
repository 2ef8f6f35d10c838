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

// step is one transaction of MakePartitions. The order is close (add the constraint), validate, attach (once per
// partition) and open (drop the constraint).
type step struct {
	name       string
	partition  store.Range
	statements []string
}

// noStep is the name of the zero step, which means that there is nothing to do.
const noStep = ""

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
