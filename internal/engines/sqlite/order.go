package sqlite

import (
	"context"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file keeps the stored messages of an ordering key in order: at most one of them is due or leased, and the others
// wait without a due_at. Requeued messages go first, and the others follow by seq, their position in the order of
// storing. Package queue calls LockOrder, changes a key's messages, and then calls MakeDue to give the next message its
// turn.

// OrderingKeys returns the ordering keys of stored messages.
func (Engine) OrderingKeys(
	ctx context.Context, tx *store.Tx, keys []identity.Key,
) (order []store.OrderingKey, err error) {
	return store.Rows(ctx, tx, store.ScanValue[store.OrderingKey],
		`SELECT DISTINCT ordering_key FROM {payloads} WHERE key {in_list} AND ordering_key IS NOT NULL`, keyList(keys))
}

// LockOrder does nothing. SQLite has only one writer, so a writing transaction already excludes all others.
func (Engine) LockOrder(context.Context, *store.Tx, []int) (string, error) { return "", nil }

// MakeDue makes the first message of each ordering key due, unless the key has a due message or a dead letter blocks
// it.
func (Engine) MakeDue(
	ctx context.Context, tx *store.Tx, keys []store.OrderingKey, _ []int64,
) (map[store.OrderingKey]int64, error) {
	return nil, tx.Run(ctx, makeDue, orderingKeyList(keys))
}

// makeDue takes a list of ordering keys; {0} is the key in a row r of that list.
const makeDue = `UPDATE {payloads} SET due_at = max({now}, COALESCE(not_before, 0)) WHERE key IN (
		SELECT (SELECT p.key FROM {payloads} AS p WHERE p.ordering_key = CAST({0} AS INTEGER) AND p.dead_at IS NULL
			ORDER BY p.requeued DESC, p.seq LIMIT 1)
		FROM json_each(?1) AS r
		WHERE NOT EXISTS (SELECT 1 FROM {payloads} AS a
			WHERE a.ordering_key = CAST({0} AS INTEGER) AND a.due_at IS NOT NULL)
		AND NOT EXISTS (SELECT 1 FROM {payloads} AS p
			WHERE p.ordering_key = CAST({0} AS INTEGER) AND ` + isBlocking + `))`

// MakeNotDue makes the keys' due messages wait for their turn again, unless they are leased. If a message's due_at is
// in the future, that time moves to not_before, so that the message keeps the rest of its delay.
func (Engine) MakeNotDue(ctx context.Context, tx *store.Tx, keys []store.OrderingKey, _ []int64) error {
	return tx.Run(ctx,
		`UPDATE {payloads} SET due_at = NULL, not_before = CASE WHEN due_at > {now} THEN due_at ELSE not_before END
		WHERE due_at IS NOT NULL AND owner IS NULL
		AND ordering_key IN (SELECT CAST({0} AS INTEGER) FROM json_each(?1) AS r)`, orderingKeyList(keys))
}

func orderingKeyList(keys []store.OrderingKey) any {
	return list(keys, func(k store.OrderingKey) []string { return []string{strconv.FormatInt(int64(k), 10)} })
}

// Block makes dead letters block their ordering keys: the keys' other messages then do not become due.
func (Engine) Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.Run(ctx, `UPDATE {payloads} SET not_before = `+never+` WHERE key {in_list} AND dead_at IS NOT NULL`,
		keyList(keys))
}

const (
	// never is [store.Never] as an SQL value. A dead letter with this not_before blocks its ordering key.
	never = `253402300799000`

	// isBlocking is true for a dead letter p that blocks its ordering key.
	isBlocking = `p.not_before = ` + never
)
