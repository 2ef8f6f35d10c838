package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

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
		`SELECT DISTINCT p.ordering_key FROM {keys}
			STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)
			WHERE p.ordering_key IS NOT NULL`,
		keyList(keys))
}

// LockOrder takes numbered locks until the transaction ends. It uses row locks, because MySQL's named locks last for
// the session. It returns the result of serverRun, which reveals a restart or a failover.
func (Engine) LockOrder(ctx context.Context, tx *store.Tx, locks []int) (string, error) {
	if err := tx.Run(ctx, lockOrder, numberList(locks)); err != nil {
		return "", err
	}

	return store.Get[string](ctx, tx, serverRun)
}

// lockOrder locks one row of the upkeep table per lock number, and creates the row on first use.
const lockOrder = `INSERT INTO {upkeep} (duty, owner) SELECT CONCAT('order ', r.n), '' FROM {numbers}
	ON DUPLICATE KEY UPDATE ends_at = NULL`

// serverRun returns a text that changes when the server restarts or another server takes over; package queue then
// forgets its bounds. The low 24 bits of UUID_SHORT are a counter, and the other bits hold the server's id and start
// time. An overflow of the counter changes the text too, which only resets the bounds.
const serverRun = `SELECT CONCAT(@@hostname, ':', @@port, ' ', UUID_SHORT() >> 24)`

// MakeDue makes the first message of each ordering key due, unless the key has a due message or a dead letter blocks
// it. It returns the keys' new bounds.
func (Engine) MakeDue(
	ctx context.Context, tx *store.Tx, keys []store.OrderingKey, bounds []int64,
) (map[store.OrderingKey]int64, error) {
	heads, err := findHeads(ctx, tx, keys, bounds)
	if err != nil {
		return nil, err
	}

	newBounds := make(map[store.OrderingKey]int64)
	first := make(map[store.OrderingKey]head)

	for _, h := range heads {
		if !h.requeued {
			newBounds[h.key] = h.row.seq
		}

		if !first[h.key].requeued { // a requeued message goes before the key's other messages
			first[h.key] = h
		}
	}

	var next []rowID

	for _, h := range first {
		busy, err := isKeyBusy(ctx, tx, h)
		if err != nil {
			return nil, err
		}

		if !busy {
			next = append(next, h.row)
		}
	}

	if len(next) > 0 {
		slices.SortFunc(next, func(a, b rowID) int { return cmp.Compare(a.seq, b.seq) })
		err = tx.Run(ctx, makeDue, rowList(next))
	}

	return newBounds, err
}

// isKeyBusy reports whether the ordering key that begins with first is blocked, or has a due or leased message.
func isKeyBusy(ctx context.Context, tx *store.Tx, first head) (bool, error) {
	switch {
	case first.due || first.blocked:
		return true, nil
	case first.requeued: // a later message may have been leased before this message was requeued
		return store.Get[bool](ctx, tx, hasDue, first.key)
	default:
		return false, nil
	}
}

const (
	hasDue = `SELECT true FROM {payloads} AS p FORCE INDEX (turn)
		WHERE p.ordering_key = ? AND p.dead_at IS NULL AND p.due_at IS NOT NULL LIMIT 1`
	makeDue = `{bounded} UPDATE {rows} SET p.due_at = GREATEST({now}, COALESCE(p.not_before, {now}))`
)

// head is the first message of an ordering key, among either its requeued messages or its other messages.
type head struct {
	key      store.OrderingKey
	requeued bool
	row      rowID
	due      bool // the message is due or leased
	blocked  bool // a dead letter blocks the message's ordering key
}

// findHeads returns up to two heads for each ordering key. It reads from the key's bound on, and so skips the index
// entries of finished messages, which InnoDB keeps while an older snapshot is open.
func findHeads(ctx context.Context, tx *store.Tx, keys []store.OrderingKey, bounds []int64) (heads []head, err error) {
	const (
		requeued = true
		anySeq   = "" // a requeued message keeps its old seq, which may be below the bound
	)

	var queries []string
	for i, key := range keys {
		firstRequeued := fmt.Sprintf(headQuery, key, requeued, anySeq)
		firstOther := fmt.Sprintf(headQuery, key, !requeued, fmt.Sprint("AND p.seq >= ", bounds[i]))
		queries = append(queries, firstRequeued, firstOther)
	}

	for chunk := range slices.Chunk(queries, maxHeadQueries) {
		found, err := store.Rows(ctx, tx, func(rows *sql.Rows, h *head) error {
			return rows.Scan(&h.key, &h.requeued, &h.row.seq, &h.row.key, &h.due, &h.blocked)
		}, strings.Join(chunk, " UNION ALL "))
		if err != nil {
			return nil, err
		}

		heads = append(heads, found...)
	}

	return heads, nil
}

const (
	// headQuery finds one head. Its format arguments are the ordering key, whether the head is requeued, and a
	// condition on seq. They are literals, because a correlated subquery would not start its index scan at the bound.
	headQuery = `(SELECT p.ordering_key, p.requeued, p.seq, p.key, p.due_at IS NOT NULL,
			(SELECT true FROM {payloads} AS b FORCE INDEX (blocking)
				WHERE b.not_before = ` + never + ` AND b.ordering_key = p.ordering_key LIMIT 1) IS NOT NULL
		FROM {payloads} AS p FORCE INDEX (key_order)
		WHERE p.ordering_key = %d AND p.dead_at IS NULL AND p.requeued = %t %s ORDER BY p.seq LIMIT 1)`

	// maxHeadQueries limits a statement, since each query in it opens the table again.
	maxHeadQueries = 64
)

// MakeNotDue makes the keys' due messages wait for their turn again, unless they are leased. It finds them without
// locks first, because handlers may have locked the leased messages. If a message's due_at is in the future, that time
// moves to not_before, so that the message keeps the rest of its delay.
func (Engine) MakeNotDue(ctx context.Context, tx *store.Tx, keys []store.OrderingKey, _ []int64) error {
	found, err := tx.Keys(ctx,
		`SELECT p.key FROM {numbers}
		STRAIGHT_JOIN {payloads} AS p FORCE INDEX (turn)
			ON p.ordering_key = r.n AND p.dead_at IS NULL AND p.due_at IS NOT NULL
		WHERE p.owner IS NULL`, numberList(keys))
	if err != nil {
		return err
	}

	return runWithKeys(ctx, tx, found,
		`{bounded} UPDATE {keys} STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)
		SET p.not_before = CASE WHEN p.due_at > {now} THEN p.due_at ELSE p.not_before END, p.due_at = NULL
		WHERE p.owner IS NULL`)
}

// Block makes dead letters block their ordering keys: the keys' other messages then do not become due.
func (Engine) Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.Run(ctx, `{bounded} UPDATE {keys}
		STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)
		SET p.not_before = `+never+` WHERE p.dead_at IS NOT NULL`,
		keyList(keys))
}

const (
	// never is [store.Never] as an SQL value. A dead letter with this not_before blocks its ordering key.
	never = `'9999-12-31 23:59:59'`

	// isBlocking is true for a dead letter p that blocks its ordering key.
	isBlocking = `p.not_before = ` + never
)
