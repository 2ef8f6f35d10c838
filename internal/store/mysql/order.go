package mysql

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// lockOrder writes a row for each lock that nobody has used yet, and locks those that are there.
const lockOrder = `INSERT INTO {upkeep} (duty, owner) SELECT CONCAT('order ', r.n), '' FROM {numbers} ON DUPLICATE KEY UPDATE ends_at = NULL`

// LockOrder locks rows. The lock functions of MySQL belong to the session and not to the transaction.
func (Engine) LockOrder(ctx context.Context, tx *store.Tx, locks []int) (string, error) {
	_, err := tx.Exec(ctx, lockOrder, list(locks, func(lock int) []any { return []any{lock} }))

	return "", err
}

const (
	// waiting finds the first message of each ordering key of which none is due. All of its messages wait then.
	waiting = `SELECT p.seq FROM {numbers} STRAIGHT_JOIN {payloads} AS p ON p.seq = COALESCE(
			(SELECT w.seq FROM {payloads} AS w WHERE w.ordering_key = r.n AND w.dead_at IS NULL AND w.due_at IS NULL AND w.requeued = 1 ORDER BY w.seq LIMIT 1),
			(SELECT w.seq FROM {payloads} AS w WHERE w.ordering_key = r.n AND w.dead_at IS NULL AND w.due_at IS NULL AND w.requeued = 0 ORDER BY w.seq LIMIT 1))
		WHERE (SELECT true FROM {payloads} AS a WHERE a.ordering_key = r.n AND a.dead_at IS NULL AND a.due_at IS NOT NULL LIMIT 1) IS NULL`
	makeDue = `UPDATE {numbers} STRAIGHT_JOIN {payloads} AS p ON p.seq = r.n SET p.due_at = GREATEST({now}, COALESCE(p.not_before, {now}))`
)

func orderingKeyList(keys []store.OrderingKey) string {
	return list(keys, func(k store.OrderingKey) []any { return []any{k} })
}

// MakeDue makes the first message of each ordering key due.
func (Engine) MakeDue(ctx context.Context, tx *store.Tx, keys []store.OrderingKey, _ []int64) (map[store.OrderingKey]int64, error) {
	first, err := store.Rows(ctx, tx, store.ScanValue[int64], waiting, orderingKeyList(keys))
	if err == nil && len(first) > 0 {
		_, err = tx.Exec(ctx, makeDue, list(first, func(seq int64) []any { return []any{seq} }))
	}

	return nil, err
}

// MakeNotDue makes messages wait again that are due and not leased. It looks for them before it locks any: the others may be locked
// by their handlers' transactions. A message keeps the rest of its pause.
func (Engine) MakeNotDue(ctx context.Context, tx *store.Tx, keys []store.OrderingKey, _ []int64) error {
	found, err := tx.Keys(ctx, `SELECT p.key FROM {numbers} STRAIGHT_JOIN {payloads} AS p ON p.ordering_key = r.n AND p.dead_at IS NULL AND p.due_at IS NOT NULL
		WHERE p.owner IS NULL`, orderingKeyList(keys))
	if err != nil {
		return err
	}

	return withKeys(ctx, tx, found, `UPDATE {keys} STRAIGHT_JOIN {payloads} AS p ON p.key = UNHEX(r.k)
		SET p.not_before = CASE WHEN p.due_at > {now} THEN p.due_at ELSE p.not_before END, p.due_at = NULL WHERE p.owner IS NULL`)
}
