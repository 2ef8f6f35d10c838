package batch

import (
	"context"
	"fmt"
	"runtime"
	"slices"

	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/core/process"
)

// Batches.waiting is the queue of one handler's events. An event's goroutine joins it in enqueueAndWait, and then
// sleeps. Whenever a slot is free, fillSlots calls takeWaiters, which moves the next events from the queue to
// Batches.running. Unless its context ends while it is in the queue, each waiter finally gets one turn: the result of
// its batch, a slot in which to run alone, or a refusal.

// waiter is an event that waits for its turn, and then for the end of its transaction.
type waiter struct {
	call     *process.Call
	slot     *slot     // set while the event is running
	alone    bool      // the event has failed in a batch, or would fail a batch
	repeated bool      // its handler has run before, and the scheduler has counted that call
	turn     chan turn // has room for the only turn that the waiter gets
}

// turn ends a waiter's wait.
type turn struct {
	member *process.Member // the event's part of the batch that has processed it
	slot   *slot           // otherwise, the slot in which the waiter is to run alone
}

// refusal is the turn of an event that must not run, because the previous message of its ordering key has failed or has
// taken too long.
var refusal = turn{}

// enqueueAndWait waits until the event was processed in a batch, or until it is its turn to be processed alone. The end
// of the context ends the waiting, unless the batch has started.
func (b *Batches) enqueueAndWait(c *process.Call) (turn, error) {
	w := b.enqueue(c)

	// The next message of the ordering key can share this event's batch only if the subscriber dispatches it now. That
	// is unsafe if this event may publish or uses inbox.Batch: both happen after the handler has returned, so the next
	// message could get ahead of them.
	nextCouldOvertake := c.MayHaveOutputs || c.HasPublished() || b.collects.Load()
	if !nextCouldOvertake {
		c.Ticket.DispatchNext()
	}

	var predecessorDone, contextDone <-chan struct{}
	if c.Ticket.MustWait() {
		predecessorDone = c.Ticket.PredecessorDone()
	}

	// InTx may complete work that cannot be repeated, so it keeps waiting after its context has ended.
	if !c.InTx && !c.OutlastsShutdown() {
		contextDone = c.Context.Done()
	}

	// After a batch, the next messages arrive all at once. Let them join before the first of them starts alone. If
	// there are none, this takes no time.
	runtime.Gosched()
	b.fillSlots()

	for {
		select {
		case t := <-w.turn:
			return t, nil
		case <-predecessorDone:
			predecessorDone = nil

			b.fillSlots()
		case <-contextDone:
			contextDone = nil
			withdrawn := b.withdraw(w)

			switch {
			case !withdrawn: // the waiter has left the queue, so its turn is coming
			case c.Ticket.MustWait(), c.Ticket.PredecessorFailed(): // its predecessors have used up its time
				return refusal, nil
			default:
				return turn{}, fmt.Errorf("inbox: waiting for a transaction for event %s: %w",
					c.Event.Event, context.Cause(c.Context))
			}
		}
	}
}

// enqueue adds a call to the end of the queue.
func (b *Batches) enqueue(c *process.Call) *waiter {
	w := &waiter{call: c, turn: make(chan turn, 1)}

	b.mu.Lock()

	_, isSuspect := b.suspects[c.Event.Key]
	w.repeated = isSuspect
	w.alone = isSuspect || c.AvoidsBatches()
	b.waiting = append(b.waiting, w)
	b.mu.Unlock()

	return w
}

// withdraw removes a waiter, and reports whether it was still in the queue.
func (b *Batches) withdraw(w *waiter) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	i := slices.Index(b.waiting, w)
	if i >= 0 {
		b.waiting = slices.Delete(b.waiting, i, i+1)
	}

	return i >= 0
}

// takeWaiters removes the next waiters from the queue: either one event that must run alone, or a batch of up to size
// events.
//
// A second delivery of an event stays in the queue until the first delivery has ended. In a batch, it would make all
// members wait for the database's lock. A message also waits for the previous message of its ordering key, unless both
// are in the same batch.
func (b *Batches) takeWaiters(size int) (waiters []*waiter) {
	var (
		joinable = make(map[*ordering.Outcome]bool) // the taken messages that the next message of their key may join
		complete bool                               // nothing more is taken
		skipped  []*waiter                          // the visited waiters that stay in the queue
		visited  int
	)

	for ; visited < len(b.waiting) && !complete; visited++ {
		w := b.waiting[visited]
		ticket := w.call.Ticket
		w.alone = w.alone || w.call.IsThrottled()

		// Read this first. In the other order, a predecessor that fails between the two reads would seem to have succeeded.
		mustWait := ticket.MustWait()

		switch {
		case ticket.PredecessorFailed():
			w.turn <- refusal
		case b.running[w.call.Event.Key] != nil: // another delivery of the event is running
			skipped = append(skipped, w)
		case mustWait && !joinable[ticket.Predecessor()]:
			skipped = append(skipped, w)
		case len(waiters) > 0 && !b.mayShareTransaction(w, waiters[0]):
			skipped = append(skipped, w)
		default:
			b.running[w.call.Event.Key] = w
			joinable[ticket.Outcome()] = !w.call.HasPublished() // see errPublishes
			waiters = append(waiters, w)
			complete = w.alone || len(waiters) == size
		}
	}

	// Move the skipped waiters up against the unvisited part of the queue, and cut off the freed front.
	removed := visited - len(skipped)
	copy(b.waiting[removed:], skipped)
	clear(b.waiting[:removed])
	b.waiting = b.waiting[removed:]

	return waiters
}

// mayShareTransaction reports whether w may join the batch that begins with first. Their transaction options can differ
// if the events belong to different consumers.
func (b *Batches) mayShareTransaction(w, first *waiter) bool {
	return !w.alone && b.p.ConfiguredOptions(w.call) == b.p.ConfiguredOptions(first.call)
}

// forgetRunning lets other deliveries of an event start. It returns the waiter, or nil if the call was not running. The
// caller holds the mutex.
func (b *Batches) forgetRunning(c *process.Call) *waiter {
	w := b.running[c.Event.Key]
	if w == nil || w.call != c {
		return nil
	}

	delete(b.running, c.Event.Key)

	return w
}

func (b *Batches) inFlight() int { return len(b.running) + len(b.waiting) }
