package postgres

import (
	"context"
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// An expired partition is removed in two steps. EmptyPartition truncates it, which locks only that partition.
// DropPartition then drops the empty table, which briefly locks the whole ledger.

// EmptyPartition truncates a partition if all its events have expired. It then deletes the events' outputs, even if the
// partition was already empty.
func (Engine) EmptyPartition(
	ctx context.Context, run store.Run, p store.Partition, before store.Time,
) (emptied bool, err error) {
	var wasEmpty bool

	emptied, err = runIfDue(ctx, run, p.Range, removal{
		isDue: func(tx *store.Tx) (due bool, err error) {
			if err := execPartitionSQL(ctx, tx, p.Range, indexNewPages); err != nil {
				return false, err
			}

			wasEmpty, err = askPartitionSQL(ctx, tx, p.Range, isEmpty)
			if err != nil || wasEmpty {
				return false, err
			}

			return hasExpired(ctx, tx, p.Range, before)
		},
		locks:     []string{lockPartition},
		statement: `TRUNCATE ONLY {partition}`,
	})

	isEmptyNow := emptied || wasEmpty
	if err != nil || !isEmptyNow {
		return false, err
	}

	return emptied, deleteOrphanedOutputs(ctx, run, p.Range)
}

// DropPartition drops a partition if it is empty. It briefly needs an exclusive lock on the ledger.
func (Engine) DropPartition(ctx context.Context, run store.Run, p store.Partition) error {
	_, err := runIfDue(ctx, run, p.Range, removal{
		isDue:     func(tx *store.Tx) (bool, error) { return askPartitionSQL(ctx, tx, p.Range, isEmpty) },
		locks:     []string{`LOCK TABLE ONLY {ledger} IN ACCESS EXCLUSIVE MODE`, lockPartition},
		statement: `DROP TABLE {partition}`,
	})

	return err
}

const (
	isEmpty       = `SELECT NOT EXISTS (SELECT FROM {partition})`
	lockPartition = `LOCK TABLE ONLY {partition} IN ACCESS EXCLUSIVE MODE`

	// indexNewPages adds a partition's newest pages to its BRIN index, in which hasExpired looks for recently processed
	// events. Otherwise only VACUUM would add them.
	indexNewPages = `SELECT brin_summarize_new_values(to_regclass('{schema}.{processed}'))`
)

// removal is a statement that empties or drops a partition.
type removal struct {
	isDue     func(tx *store.Tx) (bool, error) // reports whether the statement should run
	locks     []string                         // the LOCK statements that precede it
	statement string
}

// runIfDue runs a removal if it is due, and reports whether it has run. It calls isDue twice: first without locks, so
// that nobody waits needlessly, and then under the locks, with a short timeout.
func runIfDue(ctx context.Context, run store.Run, r store.Range, action removal) (due bool, err error) {
	look := func(tx *store.Tx) (err error) {
		due, err = action.isDue(tx)

		return err
	}

	err = run(ctx, store.Limits{}, look)
	if err != nil || !due {
		return false, err
	}

	err = run(ctx, shortStatements, func(tx *store.Tx) error {
		if err := execPartitionSQL(ctx, tx, r, action.locks...); err != nil {
			return err
		}

		if err := look(tx); err != nil || !due {
			return err
		}

		return execPartitionSQL(ctx, tx, r, action.statement)
	})

	return due && err == nil, err
}

// hasExpired reports whether all events of a partition were processed before the cutoff, and none has a stored
// message or outputs that wait to be published. The age of the partition does not suffice: a backlog of old events that
// was processed today must stay on record.
func hasExpired(ctx context.Context, tx *store.Tx, r store.Range, before store.Time) (bool, error) {
	mustKeep, err := askPartitionSQL(ctx, tx, r, `SELECT EXISTS (SELECT FROM {partition} WHERE processed_at IS NULL)
		OR EXISTS (SELECT FROM {payloads} WHERE `+inRange+`)
		OR EXISTS (SELECT FROM {outputs} WHERE waits_since IS NOT NULL AND (`+inRange+`) IS TRUE)`)
	if err != nil || mustKeep {
		return false, err
	}

	if err := useBRIN(ctx, tx); err != nil {
		return false, err
	}

	mustKeep, err = askPartitionSQL(ctx, tx, r,
		`SELECT EXISTS (SELECT FROM {partition} WHERE processed_at >= `+timeFromMicros("$1")+`)`,
		int64(before))

	return err == nil && !mustKeep, err
}

// deleteOrphanedOutputs deletes the outputs of events that are no longer on record. An event that was processed again
// meanwhile is on record, and keeps its new outputs. Each transaction deletes rows that are adjacent in the index, so
// that whole pages become empty and can be reused. [Engine.PurgeSteps] deletes the remaining steps.
func deleteOrphanedOutputs(ctx context.Context, run store.Run, r store.Range) error {
	const batch = 1000

	cursor := r.From

	for done := false; !done; {
		err := run(ctx, longStatements, func(tx *store.Tx) error {
			found, err := tx.Keys(ctx,
				fillPartitionSQL(tx.Tables, r,
					`SELECT {keys} FROM (SELECT key FROM {outputs} WHERE `+inRange+` AND key > $1
				ORDER BY key LIMIT $2 FOR UPDATE SKIP LOCKED) AS r`), cursor.String(), batch)
			done = len(found) == 0
			if err != nil || done {
				return err
			}

			list := slices.Collect(maps.Keys(found))
			cursor = slices.MaxFunc(list, identity.Key.Compare)

			// A statement of its own, so that it sees events committed before these rows were locked.
			return tx.Run(ctx, fillPartitionSQL(tx.Tables, r, `DELETE FROM {outputs} WHERE key = ANY($1::uuid[])
				AND key NOT IN (SELECT key FROM {partition} WHERE key = ANY($1::uuid[]))`), keyList(list))
		})
		if err != nil {
			return err
		}
	}

	return nil
}
