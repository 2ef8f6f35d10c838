package prefetch

import (
	"cmp"
	"crypto/rand"

	"github.com/watermill-inbox/inbox/brokers/internal/wait"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

// SourceOptions are the options of a [Source].
type SourceOptions struct {
	// Mark is called with the mark, the offset up to which all messages are finished, whenever that offset has grown.
	// Mark is called with the subscription locked, and must not block. It may be nil.
	Mark func(next int64)
}

// Source is a group of deliveries that end together. It is safe for concurrent use. Messages offered by one goroutine
// keep their order.
type Source struct {
	s         *Subscription
	opts      SourceOptions
	serialKey string // see Options.Serial; "" without it

	stopped chan struct{} // closed when nothing more is dispatched
	idle    chan struct{} // closed when stopped and nothing is running
	freed   chan struct{} // signals, once stopped, that an entry is done running
	ended   chan struct{} // closed when the source has ended, and acks do nothing
	room    chan struct{} // see Room

	// guarded by Subscription.mu
	progress progress
	arrivals uint64              // how many entries have been added; the next entry gets this number
	running  int                 // entries that are running or settling
	entries  map[*Entry]struct{} // in the window
	stopping bool
}

// Open adds sources that begin at the same time. All sources of a subscription share its window.
func (s *Subscription) Open(opts ...SourceOptions) []*Source {
	s.mu.Lock()
	defer s.mu.Unlock()

	opened := make([]*Source, len(opts))

	for i := range opts {
		opened[i] = &Source{
			s:       s,
			opts:    opts[i],
			stopped: make(chan struct{}),
			idle:    make(chan struct{}),
			freed:   make(chan struct{}, 1),
			ended:   make(chan struct{}),
			room:    make(chan struct{}, 1),
			entries: make(map[*Entry]struct{}),
		}

		if s.opts.Serial {
			opened[i].serialKey = rand.Text() // no producer's key can equal it
		}

		s.sources[opened[i]] = struct{}{}
	}

	s.resize()

	return opened
}

// resize divides the window among the current sources, and wakes the sources that wait for room.
func (s *Subscription) resize() {
	used := make([]int, 0, len(s.sources))
	for src := range s.sources {
		used = append(used, len(src.entries))
	}

	s.window.resize(len(s.sources), used)
	s.unblock()
}

// Prepare unmarshals a delivery, finds its ordering key, and returns an entry for [Source.Offer].
func (src *Source) Prepare(d Delivery) *Entry {
	e := &Entry{
		source:   src,
		delivery: d,
		key:      cmp.Or(d.Key, src.serialKey),
		ticket:   ordering.Unordered,
		keyKnown: src.s.opts.OrderingKey == nil, // without that function, the key of the delivery counts
	}

	msg, key, err := e.unmarshal()
	e.message = msg
	e.err = err

	if !e.keyKnown { // key is "" if the message cannot be unmarshaled
		e.key = key
		e.keyKnown = err == nil
	}

	return e
}

// Offer adds an entry to the window, and returns false if there is no room or the source has stopped. The caller then
// keeps the entry, and waits for [Source.Room] to try again.
func (src *Source) Offer(e *Entry) bool {
	s := src.s

	s.mu.Lock()
	defer s.mu.Unlock()

	if src.stopping {
		return false
	}

	tooFar := src.opts.Mark != nil && src.progress.distance() >= s.opts.Distance
	full := tooFar || !s.window.room(len(src.entries))

	// An awaited redelivery enters even a full window, because the entries that fill the window may be waiting for it.
	if full && !s.keys.isAwaited(e) {
		s.blocked[src] = struct{}{}

		return false
	}

	if src.opts.Mark != nil {
		src.progress.add(e.delivery.Next)
	}

	e.number = src.arrivals
	src.arrivals++
	s.window.take(len(src.entries))
	src.entries[e] = struct{}{}

	if s.keys.add(e) {
		s.schedule(e)
	}

	return true
}

// IsAwaited reports whether an ordering key is waiting for this very message to come again. The caller must offer such
// a message at once, ahead of earlier messages that still wait for room.
func (src *Source) IsAwaited(e *Entry) bool {
	src.s.mu.Lock()
	defer src.s.mu.Unlock()

	return src.s.keys.isAwaited(e)
}

// Room receives a value when there may be room for an entry that was refused.
func (src *Source) Room() <-chan struct{} { return src.room }

// Add waits until an entry is added. It returns false if the source stops before.
func (src *Source) Add(e *Entry) bool {
	for !src.Offer(e) {
		select {
		case <-src.room:
		case <-src.stopped:
			return false
		}
	}

	return true
}

// finish records that the entry with this number is acked, and calls SourceOptions.Mark if the mark has grown.
func (src *Source) finish(number uint64) {
	if src.opts.Mark == nil {
		return
	}

	if next, moved := src.progress.finish(number); moved {
		src.opts.Mark(next)
	}
}

// doneRunning is called when an entry is neither running nor settling any more.
func (src *Source) doneRunning() {
	src.running--

	if !src.stopping {
		return
	}

	wait.Signal(src.freed)

	if src.running == 0 {
		close(src.idle)
	}
}
