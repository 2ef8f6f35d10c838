package queue

import (
	"cmp"
	"context"
	"slices"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Of the stored messages with one ordering key, at most one is due or leased; the others wait (see
// [store.OrderingKey]). A transaction that adds, removes or requeues such messages keeps that rule in these steps:
//
//  1. writeOrdered begins the transaction.
//  2. lockOrderingKeys keeps other transactions away from the ordering keys.
//  3. The transaction changes the messages.
//  4. makeNextDue makes the first message of each key due, if the key has no due message any more.
//
// For example, a key has messages with the seqs 7, 9 and 12, and 7 is leased. Complete deletes 7, and makeNextDue makes
// 9 due. After the commit, 9 becomes the key's bound: the next lookup of the key's messages starts there.

// writeOrdered runs a transaction that may change which messages of ordering keys are due. After the commit, the seqs
// that fn has put into active become the keys' bounds, at which later lookups start (see bounds).
func (q *Queue) writeOrdered(ctx context.Context, fn func(tx *store.Tx, active activeSeqs) error) error {
	var active activeSeqs

	err := q.db.Write(ctx, func(tx *store.Tx) error {
		active = make(activeSeqs)

		return fn(tx, active)
	})
	if err == nil {
		q.bounds.raise(active)
	}

	return err
}

// activeSeqs has the seq of the message that is due or leased, for ordering keys that a transaction has changed.
type activeSeqs map[store.OrderingKey]int64

// lockOrderingKeys keeps other transactions from changing which messages of these ordering keys are due. It returns the
// distinct keys, sorted, and overwrites order. The locks are taken in ascending order, to prevent deadlocks.
func (q *Queue) lockOrderingKeys(
	ctx context.Context, tx *store.Tx, order []store.OrderingKey,
) ([]store.OrderingKey, error) {
	const locks = 256 // all ordering keys share this many locks

	order = slices.DeleteFunc(order, func(k store.OrderingKey) bool { return k == 0 })
	if len(order) == 0 {
		return nil, nil
	}

	slices.Sort(order)
	order = slices.Compact(order)

	needed := make([]int, len(order))
	for i, k := range order {
		needed[i] = int((k >> 1) % locks) // skips the lowest bit, which is always 1
	}

	slices.Sort(needed)

	server, err := q.statements.LockOrder(ctx, tx, slices.Compact(needed))
	if err == nil {
		q.bounds.setServer(server)
	}

	return order, err
}

// makeNextDue makes the first message of each ordering key due, unless the key already has a due message. It needs the
// keys' locks. A seq in active takes precedence over the key's remembered bound, because that bound is too high if the
// numbering has started again (see errNumbering).
func (q *Queue) makeNextDue(ctx context.Context, tx *store.Tx, order []store.OrderingKey, active activeSeqs) error {
	if len(order) == 0 {
		return nil
	}

	bounds := q.bounds.of(order)

	for i, k := range order {
		bounds[i] = cmp.Or(active[k], bounds[i])
	}

	due, err := q.statements.MakeDue(ctx, tx, order, bounds)
	for k, seq := range due {
		active[k] = max(active[k], seq)
	}

	return err
}
