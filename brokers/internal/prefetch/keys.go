package prefetch

import (
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

// keys releases the entries of each ordering key for dispatch, in the order of arrival. An entry is released when its
// predecessor has finished, or as soon as the inbox has the predecessor and keeps their order (see package ordering).
type keys map[string]*keyQueue

// keyQueue has the entries with one ordering key. An entry is out from its release until it is finished or waits again.
// Entries that are out together form a line.
//
//	no entry is out                         the first entry is released, and begins a line
//	the inbox has the last released entry   the next entry is released, and joins the line
//	an entry is nacked                      nothing more is released until no entry is out
//
// For example, take the entries A, B and C. A is released, B follows as soon as the inbox has A, and C as soon as the
// inbox has B. If A now fails, the inbox nacks B and C too. When all three wait again, A begins a new line.
type keyQueue struct {
	entries  []*Entry         // in the order of arrival
	released int              // how many entries, from the first, belong to the current line
	last     *ordering.Ticket // the ticket of the last released entry; nil after a nack
	inInbox  bool             // the inbox has the last released entry
	awaited  *redelivery      // the redelivery that must arrive before any entry is released, or nil
	failures int              // the number of failures since the key's last ack
}

// redelivery is what a key waits for after one of its messages was nacked and given back to the broker.
type redelivery struct {
	id    uint64      // the Delivery.ID of the message
	timer *time.Timer // ends the waiting; nil until the broker has told how long it takes
}

func (r *redelivery) stopTimer() {
	if r.timer != nil {
		r.timer.Stop()
	}
}

// add adds an entry and reports whether it is released at once. An entry without a key waits for no other, and has no
// queue.
func (k keys) add(e *Entry) bool {
	if e.key == "" {
		return true
	}

	q := k[e.key]
	if q == nil {
		q = &keyQueue{}
		k[e.key] = q
	}

	if k.isAwaited(e) {
		q.awaited.stopTimer()
		q.awaited = nil
		e.cameBack = true
		q.entries = slices.Insert(q.entries, 0, e)
	} else {
		q.entries = append(q.entries, e)
	}

	return q.release() != nil // only e can be released: earlier entries are out, or still have to wait
}

// isAwaited reports whether the key of an entry is waiting for this very message to come again.
func (k keys) isAwaited(e *Entry) bool {
	q := k[e.key]

	return q != nil && q.awaited != nil && e.delivery.Redelivered && e.delivery.ID == q.awaited.id
}

// releaseNext is called when the inbox has the message with this ticket. It returns the entry that this releases, if
// any.
func (k keys) releaseNext(key string, ticket *ordering.Ticket) *Entry {
	q := k[key]
	if q == nil || q.last != ticket {
		return nil
	}

	q.inInbox = true

	return q.release()
}

// endLine is called when an entry was nacked and waits again. It returns the entry that this releases, if any. An entry
// without a key waits for no other, so it is itself released.
func (k keys) endLine(e *Entry) *Entry {
	q := k[e.key]
	if q == nil {
		return e
	}

	q.last = nil
	q.inInbox = false

	return k.advance(e.key, q)
}

// remove removes an entry, and returns the entry that this releases, if any.
func (k keys) remove(e *Entry) *Entry {
	q := k[e.key]
	if q == nil {
		return nil
	}

	q.remove(e)
	q.failures = 0

	return k.advance(e.key, q)
}

// awaitRedelivery removes an entry, and makes its key wait until the message comes again, or until stopAwaiting. It
// returns nil for an entry without a key.
func (k keys) awaitRedelivery(e *Entry) *redelivery {
	q := k[e.key]
	if q == nil {
		return nil
	}

	q.remove(e)
	q.awaited = &redelivery{id: e.delivery.ID}

	return q.awaited
}

// stillAwaits reports whether the key still waits for a redelivery.
func (k keys) stillAwaits(key string, r *redelivery) bool {
	q := k[key]

	return r != nil && q != nil && q.awaited == r
}

// stopAwaiting ends the key's wait for a redelivery, and returns the entry that this releases, if any.
func (k keys) stopAwaiting(key string, r *redelivery) *Entry {
	if !k.stillAwaits(key, r) {
		return nil
	}

	q := k[key]
	q.awaited = nil

	return k.advance(key, q)
}

// advance begins a new line if no entry is out, and returns the entry that is released, if any. It forgets a key that
// has no entries and awaits no redelivery.
func (k keys) advance(key string, q *keyQueue) *Entry {
	if len(q.entries) == 0 && q.awaited == nil {
		delete(k, key)

		return nil
	}

	someAreOut := slices.ContainsFunc(q.entries[:q.released], func(e *Entry) bool { return e.state != waiting })
	if !someAreOut {
		q.released = 0
	}

	return q.release()
}

// release releases the next entry, and returns nil if that has to wait.
func (q *keyQueue) release() *Entry {
	if q.awaited != nil || q.released == len(q.entries) {
		return nil
	}

	e := q.entries[q.released]

	if q.released == 0 {
		q.last = ordering.Start(e.key) // a new line
	} else if !q.inInbox || e.failed { // a failed entry must pause, so it waits to begin the next line
		return nil
	}

	e.ticket = q.last.Next()
	q.released++
	q.last = e.ticket
	q.inInbox = false

	return e
}

func (q *keyQueue) remove(e *Entry) {
	i := slices.Index(q.entries, e)
	if i < 0 {
		return
	}

	q.entries = slices.Delete(q.entries, i, i+1)

	if i < q.released {
		q.released--
	}
}

// stopTimers is called at the end of the subscription.
func (k keys) stopTimers() {
	for _, q := range k {
		if q.awaited != nil {
			q.awaited.stopTimer()
		}
	}
}
