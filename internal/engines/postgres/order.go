package postgres

import (
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file keeps the stored messages of an ordering key in order: at most one of them is due or leased, and the others
// wait without a due_at. Requeued messages go first, and the others follow by seq, their position in the order of
// storing. Package queue calls LockOrder, changes a key's messages, and then calls MakeDue to give the next message its
// turn.
//
// A key's bound is a seq before which the key has only dead letters and requeued messages. Package queue remembers the
// bounds, so that lookups can start there and skip the index entries of finished messages.

// OrderingKeys returns the ordering keys of stored messages.
func (Engine) OrderingKeys(
	ctx context.Context, tx *store.Tx, keys []identity.Key,
) (order []store.OrderingKey, err error) {
	return store.Rows(ctx, tx, store.ScanValue[store.OrderingKey],
		`SELECT DISTINCT ordering_key FROM {payloads} WHERE key = ANY($1::uuid[]) AND ordering_key IS NOT NULL`,
		keyList(keys))
}

// lockOrder includes the ledger's name in each lock, so that inboxes do not wait for each other. Its result is only the
// server's start time: the locks are taken inside count, and left(..., 0) discards the count.
const lockOrder = `SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint::text
		|| left(count(pg_advisory_xact_lock(hashtext('{schema}.{:ledger}'), l.lock))::text, 0)
	FROM unnest($1::int[]) AS l (lock)`

// LockOrder takes advisory locks. It returns the server's start time, which reveals a restart or a failover.
func (Engine) LockOrder(ctx context.Context, tx *store.Tx, locks []int) (server string, err error) {
	return store.Get[string](ctx, tx, lockOrder, numberList(locks)...)
}

// MakeDue makes the first message of each ordering key due, unless the key has a due message or a dead letter blocks
// it. It returns the keys' new bounds.
func (Engine) MakeDue(
	ctx context.Context, tx *store.Tx, keys []store.OrderingKey, bounds []int64,
) (map[store.OrderingKey]int64, error) {
	found := make(map[store.OrderingKey]int64)

	return found, tx.Each(ctx, func(rows *sql.Rows) error {
		var (
			k   store.OrderingKey
			seq int64
		)

		err := rows.Scan(&k, &seq)
		found[k] = max(found[k], seq)

		return err
	}, makeDue, orderingKeyList(keys, bounds)...)
}

// makeDue takes ordering keys and their bounds, and returns the keys with their new bounds. The new bound, {bound}, is
// the seq of the key's due message, or 0 if that message was requeued. The statement has two parts:
//   - looked finds each key's active message, which is the message that is due or leased.
//   - made_due handles the keys that have no active message and are not blocked. It makes the first requeued message
//     due, or else the first message from the bound on.
var makeDue = `WITH looked AS MATERIALIZED (
		SELECT l.ordering_key, l.bound, ` + activeMessageValue("{bound}") + ` AS active
		FROM unnest($1::bigint[], $2::bigint[]) AS l (ordering_key, bound)
	), made_due AS (
		UPDATE {payloads} AS p SET due_at = GREATEST(now(), p.not_before) WHERE p.key = ANY(ARRAY(SELECT COALESCE(
			(SELECT p.key FROM {payloads} AS p
				WHERE p.ordering_key = l.ordering_key AND {is_requeued} AND p.due_at IS NULL
				ORDER BY p.due_at, p.seq LIMIT 1),
			(SELECT p.key FROM {payloads} AS p
				WHERE p.ordering_key = l.ordering_key AND p.dead_at IS NULL AND p.seq >= l.bound
				ORDER BY p.seq LIMIT 1)) FROM looked AS l WHERE l.active IS NULL
			AND (SELECT true FROM {payloads} AS p
				WHERE p.ordering_key = l.ordering_key AND ` + isBlocking + ` LIMIT 1) IS NULL))
		RETURNING p.ordering_key, {bound} AS bound
	)
	SELECT ordering_key, active FROM looked WHERE active IS NOT NULL UNION ALL SELECT ordering_key, bound FROM made_due`

// activeMessageValue returns SQL that evaluates value for the due or leased message p of l.ordering_key. It searches
// from l.bound on, and then among the requeued messages.
func activeMessageValue(value string) string {
	return `COALESCE(
			(SELECT ` + value + ` FROM {payloads} AS p
				WHERE p.ordering_key = l.ordering_key AND p.due_at IS NOT NULL AND p.seq >= l.bound
				ORDER BY p.seq LIMIT 1),
			(SELECT ` + value + ` FROM {payloads} AS p
				WHERE p.ordering_key = l.ordering_key AND {is_requeued} AND p.due_at IS NOT NULL
				ORDER BY p.due_at, p.seq LIMIT 1))`
}

// MakeNotDue makes the keys' due messages wait for their turn again, unless they are leased. If a message's due_at is
// in the future, that time moves to not_before, so that the message keeps the rest of its delay.
func (Engine) MakeNotDue(ctx context.Context, tx *store.Tx, keys []store.OrderingKey, bounds []int64) error {
	return tx.Run(ctx,
		`UPDATE {payloads} AS w
		SET due_at = NULL, not_before = CASE WHEN w.due_at > now() THEN w.due_at ELSE w.not_before END
		WHERE w.owner IS NULL AND w.ordering_key = ANY($1::bigint[]) AND w.due_at IS NOT NULL
		AND w.seq = ANY(ARRAY(SELECT `+activeMessageValue("p.seq")+`
			FROM unnest($1::bigint[], $2::bigint[]) AS l (ordering_key, bound)))`,
		orderingKeyList(keys, bounds)...)
}

func orderingKeyList(keys []store.OrderingKey, bounds []int64) []any {
	return append(numberList(keys), numberList(bounds)...)
}

// Block makes dead letters block their ordering keys: the keys' other messages then do not become due.
func (Engine) Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.Run(ctx,
		`UPDATE {payloads} SET not_before = `+never+` WHERE key = ANY($1::uuid[]) AND (dead_at IS NOT NULL) IS TRUE`,
		keyList(keys))
}

const (
	// never is [store.Never] as an SQL value. A dead letter with this not_before blocks its ordering key.
	never = `'9999-12-31 23:59:59+00'`

	// isBlocking is true for a dead letter p that blocks its ordering key.
	isBlocking = `p.not_before = ` + never
)
