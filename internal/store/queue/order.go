package queue

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/watermill-inbox/inbox/internal/store"
)

// activeSeqs has the seq of the message that is due or leased, for ordering keys that a transaction has changed.
type activeSeqs map[store.OrderingKey]int64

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

// findHeldOfLeased returns the held ordering keys of the arrivals that ask for a lease. It needs the keys' locks.
func (q *Queue) findHeldOfLeased(ctx context.Context, tx *store.Tx, arrivals []Arrival) (store.HeldKeys, error) {
	var order []store.OrderingKey

	for _, a := range arrivals {
		if a.Lease && a.OrderingKey != 0 {
			order = append(order, a.OrderingKey)
		}
	}

	if len(order) == 0 {
		return nil, nil
	}

	return tx.FindHeld(ctx, order)
}

// bounds remembers, for each ordering key, a seq before which the key has only dead letters and requeued messages. This
// keeps lookups by ordering key short: while an old transaction is open, PostgreSQL keeps the index entries of
// completed messages, and a lookup from the beginning would read them all. Beside such a transaction, 2,000 messages/s
// with 10 ordering keys fell to 120/s without bounds.
//
// A bound stays valid, because the messages of an ordering key are stored under its lock, and so are committed and
// dispatched in the order of seq. Therefore the seq of any dispatched message is a bound. So is the seq of the first
// message that a lookup finds, once the lookup's transaction is committed.
//
// Requeued messages are out of order: a message that was refused on arrival may have a higher seq than messages that
// still wait. They are looked up separately, and never become bounds.
//
// An ordering key without a bound costs one long lookup. The zero value is ready to use, and is safe for concurrent
// use.
type bounds struct {
	mu     sync.Mutex
	server string // the server on which the bounds were found; "" if the engine needs no bounds
	seqs   map[store.OrderingKey]int64
}

// maxBounds limits the memory to a few megabytes.
const maxBounds = 64 << 10

// setServer forgets all bounds if they were found on another server, or before a restart. After a failover, the last
// messages may be missing. New messages then reuse those seqs, which may lie before the bounds.
func (b *bounds) setServer(server string) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.server != server {
		b.server = server
		b.seqs = nil
	}
}

// reset forgets all bounds.
func (b *bounds) reset() { b.setServer("") }

func (b *bounds) of(order []store.OrderingKey) []int64 {
	b.mu.Lock()
	defer b.mu.Unlock()

	seqs := make([]int64, len(order))
	for i, k := range order {
		seqs[i] = b.seqs[k]
	}

	return seqs
}

// raise records higher bounds. If there are already maxBounds, a new key evicts an arbitrary key.
func (b *bounds) raise(active activeSeqs) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.server == "" {
		return
	}

	if b.seqs == nil {
		b.seqs = make(map[store.OrderingKey]int64)
	}

	for k, seq := range active {
		if seq <= b.seqs[k] {
			continue
		}

		if _, ok := b.seqs[k]; !ok && len(b.seqs) >= maxBounds {
			for other := range b.seqs {
				delete(b.seqs, other)

				break
			}
		}

		b.seqs[k] = seq
	}
}
