package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements of the background work; see [store.Upkeep]. One process at a time leads that work, and
// records the result of each duty (periodic task) in the upkeep table. Retention takes two steps: the ScanExpired
// methods find events that were processed before a cutoff, and Purge or PurgeByTime deletes them. For the removal of
// whole partitions, see partitions_drop.go.

// Clock returns the time at which the transaction began.
func (Engine) Clock(ctx context.Context, tx *store.Tx) (store.Time, error) {
	return store.Get[store.Time](ctx, tx, clock)
}

// Lead takes or extends a lease, and reports whether owner has it. Competing processes wait for the lease's row.
func (Engine) Lead(ctx context.Context, tx *store.Tx, lease string, owner identity.Key, d time.Duration) (bool, error) {
	n, err := tx.Exec(ctx,
		`INSERT INTO {upkeep} AS u (duty, owner, ends_at)
		VALUES ($3::text, $1::uuid, now() + $2::bigint * interval '1 ms')
		ON CONFLICT (duty) DO UPDATE SET owner = excluded.owner, ends_at = excluded.ends_at
		WHERE u.owner = excluded.owner OR u.ends_at <= now()`, owner.String(), d.Milliseconds(), lease)

	return n == 1, err
}

// RecordPass records that a duty of the upkeep has succeeded, or has failed if failure is not empty. The duty's row
// keeps both its last success and its last failure.
func (Engine) RecordPass(ctx context.Context, tx *store.Tx, duty, failure string) error {
	return tx.Run(ctx, `INSERT INTO {upkeep} AS u (duty, succeeded_at, failed_at, last_error)
		VALUES ($1::text, CASE WHEN $2::text = '' THEN now() END,
			CASE WHEN $2::text <> '' THEN now() END, NULLIF($2::text, ''))
		ON CONFLICT (duty) DO UPDATE SET succeeded_at = COALESCE(excluded.succeeded_at, u.succeeded_at),
			failed_at = COALESCE(excluded.failed_at, u.failed_at),
			last_error = COALESCE(excluded.last_error, u.last_error)`,
		duty, failure)
}

// Duties returns the last success and failure of each duty, ordered by name. It skips the rows with an owner, which are
// not duties but leases, pauses and notes.
func (Engine) Duties(ctx context.Context, tx *store.Tx) (duties []store.Duty, err error) {
	return store.Rows(ctx, tx, store.ScanDuty,
		`SELECT duty, (extract(epoch FROM succeeded_at) * 1000000)::bigint,
			(extract(epoch FROM failed_at) * 1000000)::bigint, COALESCE(last_error, '')
		FROM {upkeep} WHERE owner IS NULL ORDER BY duty`)
}

// purgeable is the condition for deleting a row l of the ledger. An event keeps its row while its message is stored or
// its outputs wait to be published.
func purgeable(before string) string {
	return `l.processed_at < ` + timeFromMicros(before) + `
		AND (SELECT true FROM {payloads} AS p WHERE p.key = l.key) IS NULL
		AND (SELECT o.waits_since FROM {outputs} AS o WHERE o.key = l.key) IS NULL`
}

// ScanExpiredByKey tests the next events whose keys contain a time. It reads the primary key, which begins with the
// time of the event.
func (Engine) ScanExpiredByKey(
	ctx context.Context, tx *store.Tx, table store.Table, before store.Time, after identity.Key, limit int,
) ([]store.Expiry, error) {
	return store.Rows(ctx, tx, store.ScanExpiry,
		fmt.Sprintf(
			`SELECT l.key, COALESCE(%s, false) FROM %s AS l WHERE l.key > $2::uuid AND l.key < $3::uuid
			ORDER BY l.key LIMIT $4`,
			purgeable("$1"), table),
		int64(before), after.String(), identity.FirstUntimed.String(), limit)
}

// ScanExpiredByTime finds expired events whose keys contain no time. Its index on processed_at covers only such events:
// it makes their inserts up to 15 % slower, and costs other events nothing.
func (Engine) ScanExpiredByTime(
	ctx context.Context, tx *store.Tx, table store.Table, before store.Time, after store.Position, limit int,
) ([]store.Position, error) {
	return store.Rows(ctx, tx, store.ScanPosition,
		`SELECT (extract(epoch FROM l.processed_at) * 1000000)::bigint, 0, l.key `+nextByTime(table),
		int64(before), int64(after.At), after.Key.String(), limit)
}

// nextByTime returns the clauses that select $4 rows l whose keys contain no time, and that were processed before $1.
// They follow the position ($2, $3).
func nextByTime(table store.Table) string {
	return fmt.Sprintf(`FROM %s AS l
		WHERE {is_untimed} AND l.processed_at < %s AND (l.processed_at, l.key) > (%s, $3::uuid)
		ORDER BY l.processed_at, l.key LIMIT $4`, table, timeFromMicros("$1"), timeFromMicros("$2"))
}

// PurgeByTime deletes rows by their physical address, the ctid. It repeats the scan, so that no address outlives its
// snapshot. It skips rows that other transactions have locked, or change during the statement.
//
// It deletes through the ledger even if table is a partition, so that the ledger's privileges and policies apply.
func (Engine) PurgeByTime(
	ctx context.Context, tx *store.Tx, table store.Table, before store.Time, after store.Position, limit int,
) (int64, error) {
	// If the statistics know few keys without a time, the planner would rather read all of them in the primary key.
	if err := tx.Run(ctx, `SELECT set_config('cpu_index_tuple_cost', '1000', true)`); err != nil {
		return 0, err
	}

	return store.Get[int64](ctx, tx, `WITH expired AS MATERIALIZED (
			SELECT l.address, l.key FROM (SELECT l.ctid AS address, l.key, l.processed_at `+nextByTime(table)+`) AS l
			WHERE `+purgeable("$1")+`
		), locked AS MATERIALIZED (
			SELECT l.ctid AS address, l.key FROM {ledger} AS l WHERE `+isAddressedBy("expired")+` FOR UPDATE SKIP LOCKED
		), deleted AS (
			DELETE FROM {ledger} AS l WHERE `+isAddressedBy("locked")+` RETURNING l.key
		), outputs AS (
			DELETE FROM {outputs} WHERE key = ANY(ARRAY(SELECT key FROM deleted))
		), steps AS (
			DELETE FROM {steps} WHERE key = ANY(ARRAY(SELECT key FROM deleted)) AND `+isNoLetterLink+`
		)
		SELECT count(*) FROM deleted`, int64(before), int64(after.At), after.Key.String(), limit)
}

// isAddressedBy is the condition that a row l of the ledger is in a list of addresses and keys without a time. It
// compares the key too, because each partition has the same addresses. The lower bound keeps the statement from locking
// the partitions of periods.
func isAddressedBy(list string) string {
	return fmt.Sprintf(`l.ctid = ANY(ARRAY(SELECT address FROM %[1]s))
		AND (l.key IN (SELECT key FROM %[1]s)) IS TRUE AND l.key >= '%[2]s'`, list, identity.FirstUntimed)
}

// Purge deletes the expired events among keys. It skips rows that other transactions have locked.
func (Engine) Purge(ctx context.Context, tx *store.Tx, keys []identity.Key, before store.Time, steps bool) (int64, error) {
	return tx.Exec(ctx, `WITH old AS MATERIALIZED (
			SELECT l.key FROM {ledger} AS l WHERE l.key = ANY($1::uuid[]) AND `+purgeable("$2")+` FOR UPDATE SKIP LOCKED
		), outputs AS (
			DELETE FROM {outputs} WHERE key = ANY(ARRAY(SELECT key FROM old))
		), steps AS (
			DELETE FROM {steps} WHERE key = ANY(ARRAY(SELECT key FROM old)) AND $3 AND `+isNoLetterLink+`
		)
		DELETE FROM {ledger} WHERE key = ANY($1::uuid[]) AND (key IN (SELECT key FROM old)) IS TRUE`,
		keyList(keys), int64(before), steps)
}

// PurgeSteps deletes old steps whose events are not on record, oldest first. Nearly all other old steps have been
// purged with their events.
func (Engine) PurgeSteps(ctx context.Context, tx *store.Tx, before store.Time, limit int) (int64, error) {
	return tx.Exec(ctx, `DELETE FROM {steps} WHERE (key, step) IN (
		SELECT s.key, s.step FROM {steps} AS s
		WHERE s.made_at < `+timeFromMicros("$1")+` AND (SELECT true FROM {ledger} AS l WHERE l.key = s.key) IS NULL
		AND CASE WHEN `+isNoLetterLink+` THEN true
			ELSE (SELECT true FROM {ledger} AS l WHERE l.key = encode(s.result, 'hex')::uuid) IS NULL END
		ORDER BY s.made_at LIMIT $2)`, int64(before), limit)
}

// CurrentSchema returns the first schema of the search path that exists.
func (Engine) CurrentSchema(ctx context.Context, tx *store.Tx) (string, error) {
	return store.Get[string](ctx, tx, `SELECT COALESCE(current_schema()::text, '')`)
}
