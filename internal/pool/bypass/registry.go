package bypass

import (
	"iter"
	"sync/atomic"
)

// running has the running handlers of the process.
var running registry

// registry numbers handlers without a lock. Each handler gets the lowest free number, because a larger number costs
// more stack frames (see mark.go). The slots are a list of blocks that only grows, so a slot never moves.
type registry struct {
	count atomic.Int64
	first block
}

const blockSize = 64

type block struct {
	slots [blockSize]atomic.Pointer[Handler]
	next  atomic.Pointer[block]
}

// add sets the number of h, and returns its slot.
func (r *registry) add(h *Handler) *atomic.Pointer[Handler] {
	r.count.Add(1)

	for b, offset := &r.first, 0; ; b, offset = b.next.Load(), offset+blockSize {
		for i := range b.slots {
			if slot := &b.slots[i]; slot.Load() == nil && slot.CompareAndSwap(nil, h) {
				h.number = offset + i

				return slot
			}
		}

		if b.next.Load() == nil {
			b.next.CompareAndSwap(nil, new(block))
		}
	}
}

func (r *registry) remove(slot *atomic.Pointer[Handler]) {
	slot.Store(nil)
	r.count.Add(-1)
}

// at returns the handler with a number that is in use.
func (r *registry) at(number int) *Handler {
	b := &r.first
	for range number / blockSize {
		b = b.next.Load()
	}

	return b.slots[number%blockSize].Load()
}

// all returns the handlers. It may miss a handler that begins or ends meanwhile.
func (r *registry) all() iter.Seq[*Handler] {
	return func(yield func(*Handler) bool) {
		for b := &r.first; b != nil; b = b.next.Load() {
			for i := range b.slots {
				if h := b.slots[i].Load(); h != nil && !yield(h) {
					return
				}
			}
		}
	}
}
