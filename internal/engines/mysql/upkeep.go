package mysql

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements of the background work; see [store.Upkeep]. One process at a time leads that work, and
// records the result of each duty (periodic task) in the upkeep table. Retention takes two steps: the ScanExpired
// methods find events that were processed before a cutoff, and Purge deletes them.

var clock = `SELECT ` + micros("{now}")

// Clock returns the time.
func (Engine) Clock(ctx context.Context, tx *store.Tx) (store.Time, error) {
	return store.Get[store.Time](ctx, tx, clock)
}

// Lead takes or extends a lease, and reports whether owner has it. Competing processes wait for the lease's row. MySQL
// assigns columns from left to right, so ends_at sees the new owner.
func (Engine) Lead(
	ctx context.Context, tx *store.Tx, lease string, owner identity.Key, d time.Duration,
) (leads bool, err error) {
	err = withShortLockWait(ctx, tx, func() error {
		return tx.Run(ctx, `INSERT INTO {upkeep} (duty, owner, ends_at) VALUES (?, ?, {now} + INTERVAL ? MICROSECOND)
			ON DUPLICATE KEY UPDATE owner = CASE WHEN ends_at <= {now} THEN VALUES(owner) ELSE owner END,
				ends_at = CASE WHEN owner = VALUES(owner) THEN VALUES(ends_at) ELSE ends_at END`,
			lease, owner[:], d.Microseconds())
	})
	if err != nil {
		return false, err
	}

	return store.Get[bool](ctx, tx, `SELECT owner = ? FROM {upkeep} WHERE duty = ?`, owner[:], lease)
}

// RecordPass records that a duty of the upkeep has succeeded, or has failed if failure is not empty. The duty's row
// keeps both its last success and its last failure.
func (Engine) RecordPass(ctx context.Context, tx *store.Tx, duty, failure string) error {
	return tx.Run(ctx, `INSERT INTO {upkeep} (duty, succeeded_at, failed_at, last_error)
		VALUES (?, CASE WHEN ? = '' THEN {now} END, CASE WHEN ? <> '' THEN {now} END, NULLIF(?, ''))
		ON DUPLICATE KEY UPDATE succeeded_at = COALESCE(VALUES(succeeded_at), succeeded_at),
			failed_at = COALESCE(VALUES(failed_at), failed_at), last_error = COALESCE(VALUES(last_error), last_error)`,
		duty, failure, failure, failure)
}

// Duties returns the last success and failure of each duty, ordered by name. It skips the rows with an owner, which are
// not duties but leases, pauses, notes and locks.
func (Engine) Duties(ctx context.Context, tx *store.Tx) (duties []store.Duty, err error) {
	return store.Rows(ctx, tx, store.ScanDuty,
		`SELECT duty, `+micros("succeeded_at")+`, `+micros("failed_at")+
			`, COALESCE(last_error, '') FROM {upkeep} WHERE owner IS NULL ORDER BY duty`)
}

// purgeable is the condition for deleting a row l of the ledger. An event keeps its row while its message is stored or
// its outputs wait to be published.
const purgeable = `l.processed_at < ` + timeArgument +
	` AND (SELECT p.seq FROM {payloads} AS p WHERE p.key = l.key) IS NULL
	AND (SELECT o.waits_since FROM {outputs} AS o WHERE o.key = l.key) IS NULL`

// ScanExpiredByKey tests the next events whose keys contain a time, which are the keys below X'80'. It reads the
// primary key, in whose order the table is stored.
func (Engine) ScanExpiredByKey(
	ctx context.Context, tx *store.Tx, _ store.Table, before store.Time, after identity.Key, limit int,
) ([]store.Expiry, error) {
	return store.Rows(ctx, tx, store.ScanExpiry,
		`SELECT l.key, COALESCE(`+purgeable+`, false) FROM {ledger} AS l WHERE l.key > ? AND l.key < X'80'
		ORDER BY l.key LIMIT ?`,
		int64(before), after[:], limit)
}

// ScanExpiredByTime finds expired events whose keys contain no time. It reads an index that has all events.
// ScanExpiredByKey has already found the expired events whose keys contain a time.
func (Engine) ScanExpiredByTime(
	ctx context.Context, tx *store.Tx, _ store.Table, before store.Time, after store.Position, limit int,
) ([]store.Position, error) {
	// Position.Seq holds received_at here, because the index is ordered by processed_at, received_at and the key.
	return store.Rows(ctx, tx, store.ScanPosition,
		`SELECT `+micros("l.processed_at")+`, `+micros("l.received_at")+`, l.key FROM {ledger} AS l
		WHERE l.key >= X'80' AND l.processed_at >= `+timeArgument+` AND l.processed_at < `+timeArgument+`
		AND (l.processed_at, l.received_at, l.key) > (`+timeArgument+`, `+timeArgument+`, ?)
		ORDER BY l.processed_at, l.received_at, l.key LIMIT ?`,
		int64(after.At), int64(before), int64(after.At), after.Seq, after.Key[:], limit)
}

// Purge deletes the expired events among keys. It skips rows that other transactions have locked.
func (Engine) Purge(ctx context.Context, tx *store.Tx, keys []identity.Key, before store.Time, steps bool) (int64, error) {
	deletions := []string{
		deletePublished,
		`{bounded} DELETE l FROM {keys} STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k)`,
	}
	if steps {
		deletions = append(deletions, deleteSteps+` WHERE `+isNoLetterLink)
	}

	old, err := lockAndRun(ctx, tx, `SELECT l.key FROM {keys}
		STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k)
		WHERE `+purgeable+` FOR UPDATE SKIP LOCKED`,
		[]any{keyList(keys), int64(before)}, deletions...)

	return int64(len(old)), err
}

// PurgeSteps deletes old steps whose events are not on record, oldest first.
func (Engine) PurgeSteps(ctx context.Context, tx *store.Tx, before store.Time, limit int) (int64, error) {
	return tx.Exec(ctx,
		`DELETE FROM {steps}
		WHERE made_at < `+timeArgument+` AND (SELECT true FROM {ledger} AS l WHERE l.key = {steps}.key) IS NULL
		AND (`+isNoLetterLink+` OR (SELECT true FROM {ledger} AS l WHERE l.key = CAST({steps}.result AS BINARY(16))) IS NULL)
		ORDER BY made_at LIMIT ?`, int64(before), limit)
}

// CurrentSchema returns the connection's database.
func (Engine) CurrentSchema(ctx context.Context, tx *store.Tx) (string, error) {
	if tx.Shard != "" { // DATABASE() would include the shard
		return serverOf(tx).keyspace.name, nil
	}

	return store.Get[string](ctx, tx, `SELECT COALESCE(DATABASE(), '')`)
}
