package queue

import (
	"sync"

	"github.com/watermill-inbox/inbox/internal/store"
)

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

// of returns the bound of each ordering key, or 0 for a key without a bound.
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

	if b.server == "" { // the engine needs no bounds, or they have just been reset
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
			b.evictOne()
		}

		b.seqs[k] = seq
	}
}

// evictOne forgets the bound of an arbitrary ordering key. The caller holds mu.
func (b *bounds) evictOne() {
	for k := range b.seqs {
		delete(b.seqs, k)

		return
	}
}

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
