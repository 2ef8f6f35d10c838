package sqlite

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements of the background work; see [store.Upkeep]. One process at a time leads that work, and
// records the result of each duty (periodic task) in the upkeep table. Retention takes two steps: the ScanExpired
// methods find events that were processed before a cutoff, and Purge deletes them.

// Clock returns the time.
func (Engine) Clock(ctx context.Context, tx *store.Tx) (store.Time, error) {
	return store.Get[store.Time](ctx, tx, `SELECT {now} * 1000`)
}

// Lead takes or extends a lease, and reports whether owner has it.
func (Engine) Lead(ctx context.Context, tx *store.Tx, lease string, owner identity.Key, d time.Duration) (bool, error) {
	n, err := tx.Exec(ctx, `INSERT INTO {upkeep} AS u (duty, owner, ends_at) VALUES (?3, ?1, {now} + ?2)
		ON CONFLICT (duty) DO UPDATE SET owner = excluded.owner, ends_at = excluded.ends_at
		WHERE u.owner = excluded.owner OR u.ends_at <= {now}`, owner[:], d.Milliseconds(), lease)

	return n == 1, err
}

// RecordPass records that a duty of the upkeep has succeeded, or has failed if failure is not empty. The duty's row
// keeps both its last success and its last failure.
func (Engine) RecordPass(ctx context.Context, tx *store.Tx, duty, failure string) error {
	return tx.Run(ctx, `INSERT INTO {upkeep} AS u (duty, succeeded_at, failed_at, last_error)
		VALUES (?1, CASE WHEN ?2 = '' THEN {now} END, CASE WHEN ?2 <> '' THEN {now} END, NULLIF(?2, ''))
		ON CONFLICT (duty) DO UPDATE SET succeeded_at = COALESCE(excluded.succeeded_at, u.succeeded_at),
			failed_at = COALESCE(excluded.failed_at, u.failed_at),
			last_error = COALESCE(excluded.last_error, u.last_error)`,
		duty, failure)
}

// Duties returns the last success and failure of each duty, ordered by name. It skips the rows with an owner, which are
// not duties but leases, pauses and notes.
func (Engine) Duties(ctx context.Context, tx *store.Tx) (duties []store.Duty, err error) {
	return store.Rows(ctx, tx, store.ScanDuty,
		`SELECT duty, succeeded_at * 1000, failed_at * 1000, COALESCE(last_error, '') FROM {upkeep}
		WHERE owner IS NULL ORDER BY duty`)
}

// purgeable is the condition for deleting a row l of the ledger. An event keeps its row while its message is stored or
// its outputs wait to be published.
const purgeable = `l.processed_at < ` + secondArgumentAsTime +
	` AND NOT EXISTS (SELECT 1 FROM {payloads} AS p WHERE p.key = l.key)
	AND (SELECT w.waits_since FROM {waiting} AS w WHERE w.key = l.key) IS NULL`

// ScanExpiredByKey tests the next events whose keys contain a time, which are the keys below x'80'. It reads the
// ledger, which is stored in the order of its keys.
func (Engine) ScanExpiredByKey(
	ctx context.Context, tx *store.Tx, _ store.Table, before store.Time, after identity.Key, limit int,
) ([]store.Expiry, error) {
	return store.Rows(ctx, tx, store.ScanExpiry,
		`SELECT l.key, COALESCE(`+purgeable+`, false) FROM {ledger} AS l WHERE l.key > ?1 AND l.key < x'80'
		ORDER BY l.key LIMIT ?3`,
		after[:], int64(before), limit)
}

// ScanExpiredByTime finds expired events whose keys contain no time. They have their own index.
func (Engine) ScanExpiredByTime(
	ctx context.Context, tx *store.Tx, _ store.Table, before store.Time, after store.Position, limit int,
) ([]store.Position, error) {
	return store.Rows(ctx, tx, store.ScanPosition,
		`SELECT {ms:processed_at} * 1000, 0, l.key FROM {ledger} AS l
		WHERE l.key >= x'80' AND l.processed_at < `+secondArgumentAsTime+`
		AND (l.processed_at, l.key) > (strftime('%Y-%m-%d %H:%M:%f', CAST(?3 AS INTEGER) / 1000000.0, 'unixepoch'), ?1)
		ORDER BY l.processed_at, l.key LIMIT ?4`, after.Key[:], int64(before), int64(after.At), limit)
}

// Purge deletes the expired events among keys, with their outputs and optionally their steps.
func (Engine) Purge(ctx context.Context, tx *store.Tx, keys []identity.Key, before store.Time, steps bool) (n int64, err error) {
	expired := ` WHERE key IN (SELECT l.key FROM {ledger} AS l WHERE l.key {in_list} AND ` + purgeable + `)`

	deletions := []string{`DELETE FROM {outputs}` + expired}
	if steps {
		deletions = append(deletions, `DELETE FROM {steps}`+expired+` AND `+isNoLetterLink)
	}

	for _, statement := range append(deletions, `DELETE FROM {ledger}`+expired) {
		n, err = tx.Exec(ctx, statement, keyList(keys), int64(before))
		if err != nil {
			return 0, err
		}
	}

	return n, nil
}

// PurgeSteps deletes old steps whose events are not on record, oldest first.
func (Engine) PurgeSteps(ctx context.Context, tx *store.Tx, before store.Time, limit int) (int64, error) {
	return tx.Exec(ctx, `DELETE FROM {steps} WHERE rowid IN (SELECT s.rowid FROM {steps} AS s
		WHERE s.made_at < ?1 / 1000 AND NOT EXISTS (SELECT 1 FROM {ledger} AS l WHERE l.key = s.key)
		AND (`+isNoLetterLink+` OR NOT EXISTS (SELECT 1 FROM {ledger} AS l WHERE l.key = s.result))
		ORDER BY s.made_at LIMIT ?2)`,
		int64(before), limit)
}

// CurrentSchema returns "main".
func (e Engine) CurrentSchema(context.Context, *store.Tx) (string, error) {
	return e.DefaultSchema(), nil
}
