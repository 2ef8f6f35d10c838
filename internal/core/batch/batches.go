// Package batch lets several events of one handler share a transaction, see inbox.WithBatching. [Batches] is a
// [process.Scheduler], which the inbox attaches to a handler only if that option is set.
//
// batches.go queues the events and fills the slots. transaction.go runs one shared transaction. scheduler.go and
// sizer.go choose the number of slots and the batch size, and budget.go divides the connection pool among the handlers.
//
// Batches.mu guards the queue, the scheduler and the progress of each batch.
//
// All user code in a batch must run inside withinLockTimeout.
package batch

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// Batches decides which events of one handler share a transaction. There is no timer. A slot is the right to run one
// transaction. While there is a free slot, an event is processed at once. Otherwise it waits until a slot becomes free,
// which then takes a batch of waiting events. So at low load each event has its own transaction. The scheduler sets the
// number of slots and the batch size. Batches is safe for concurrent use, and has goroutines only while batches run.
//
// Databases write their logs in the same way, see Helland and others, "Group Commit Timers and High Volume Transaction
// Systems", 1987. The timers described there are not needed if the next batch forms while the last one is running.
type Batches struct {
	p        *process.Processor
	budget   *connectionBudget
	limiter  batchLimiter // the engine, or nil if its batches need no limits
	collects atomic.Bool  // the handler is an inbox.Batch

	mu         sync.Mutex
	slotsInUse int
	running    map[identity.Key]*waiter // events that have left the queue and are not finished
	waiting    []*waiter
	scheduler  *scheduler
	contention contention
	suspects   map[identity.Key]struct{} // events that failed alone, and would therefore fail a batch
}

// maxSuspects limits the memory for events that failed. At the limit, all suspects are forgotten. The next batch with
// such an event fails, and finds it again.
const maxSuspects = 10_000

// Schedulers returns a function that creates the scheduler of a handler, with batches of up to maxSize events. The
// schedulers share the connections of p's pool.
func Schedulers(p *process.Processor, maxSize int) func() process.Scheduler {
	budget := new(connectionBudget)
	limiter, _ := p.DB.Engine.(batchLimiter)

	return func() process.Scheduler {
		return &Batches{
			p:          p,
			budget:     budget,
			limiter:    limiter,
			scheduler:  newScheduler(maxSize),
			contention: newContention(),
			running:    make(map[identity.Key]*waiter),
		}
	}
}

// AwaitTurn implements [process.Scheduler]. It leaves the waiting to the queue, so that the messages of an ordering key
// can share a transaction. A part that a middleware has split from a message has no ticket of its own, so it waits here
// for the predecessor of the whole message.
func (b *Batches) AwaitTurn(c *process.Call) bool {
	ticket := ordering.FromContext(c.Context)
	if !c.IsDispatched() && !ticket.BelongsTo(c.Message) {
		return ticket.AwaitTurn()
	}

	c.Ticket = ticket

	return true
}

// Run implements [process.Scheduler]. Like [process.Processor.Run], it waits while the database is unavailable.
func (b *Batches) Run(c *process.Call) (result attempt.Result) {
	if c.Nested { // a nested call must not wait for a slot that the outer handler holds
		return b.p.Run(c)
	}

	if c.Watchdog != nil {
		stop := context.AfterFunc(c.Watchdog.Context(), func() { b.abandon(c) })
		defer stop()
	}

	used := b.meterAlone(c)
	c.Collector = b

	err := b.p.DB.Outages.For(c.Event.ShardKey).Hold(c.Context, func() (err error) {
		result, err = b.process(c, used)

		return err
	})
	if err != nil {
		return attempt.Failure(err)
	}

	return result
}

// plan returns the number of slots and the batch size. The caller holds the mutex.
func (b *Batches) plan() (slots, size int) {
	if b.p.DB.Engine.OneWriter() {
		return b.scheduler.plan(1, b.inFlight())
	}

	connections, spare := b.budget.allowance(b.p.DB.Pool.Stats(), b.slotsInUse)

	slots, size = b.scheduler.plan(connections, b.inFlight())
	// If batches save little, leaving the pool's reserve idle would make them slower than no batching. So the handler
	// also gets the spare connections of that reserve.
	if slots == connections && b.scheduler.savesLittle(size) {
		slots += spare
	}

	return slots, size
}

func (b *Batches) inFlight() int { return len(b.running) + len(b.waiting) }

// waiter is an event that waits for its turn, and then for the end of its transaction.
type waiter struct {
	call     *process.Call
	slot     *slot     // set while the event is running
	alone    bool      // the event has failed in a batch, or would fail a batch
	repeated bool      // its handler has run before, and the scheduler has counted that call
	turn     chan turn // has room for the only turn that the waiter gets
}

// turn ends a waiter's wait. If both fields are nil, the waiter is refused because of its predecessor.
type turn struct {
	member *process.Member // the event's part of the batch that has processed it
	slot   *slot           // otherwise, the slot in which the waiter is to run alone
}

// process processes an event in a batch, or alone once it has got a slot. used is the result of meterAlone.
func (b *Batches) process(c *process.Call, used *usage) (attempt.Result, error) {
	if err := c.CheckTimeout(); err != nil {
		return attempt.Result{}, err
	}

	t, err := b.enqueueAndWait(c)
	c.Unbind() // the transaction of the batch has ended

	if t.slot != nil {
		t.member, err = b.runAlone(c, t.slot, used)
	} else if t.member != nil {
		c.NoteBatched()
	}

	switch {
	case err != nil:
		return attempt.Result{}, err
	case t.member == nil:
		return attempt.Result{Outcome: attempt.Refused}, nil
	default:
		return t.member.Result(), nil
	}
}

// enqueueAndWait waits until the event was processed in a batch, or until it is its turn to be processed alone. The end
// of the context ends the waiting, unless the batch has started.
func (b *Batches) enqueueAndWait(c *process.Call) (turn, error) {
	w := &waiter{call: c, turn: make(chan turn, 1)}

	b.mu.Lock()

	_, isSuspect := b.suspects[c.Event.Key]
	w.repeated = isSuspect
	w.alone = isSuspect || c.AvoidsBatches()
	b.waiting = append(b.waiting, w)
	b.mu.Unlock()

	// Publishing and the function of inbox.Batch come after the handler, so the ordering key's next message could get
	// ahead of them. Without either, the subscriber may dispatch that message now.
	nextCouldOvertake := c.MayHaveOutputs || c.HasPublished() || b.collects.Load()
	if !nextCouldOvertake {
		c.Ticket.DispatchNext()
	}

	var before, ended <-chan struct{}
	if c.Ticket.MustWait() {
		before = c.Ticket.PredecessorDone()
	}

	if !c.InTx {
		ended = c.Context.Done()
	}

	// After a batch, the next messages arrive all at once. Let them join before the first of them starts alone. If
	// there are none, this takes no time.
	runtime.Gosched()
	b.fillSlots()

	for {
		select {
		case t := <-w.turn:
			return t, nil
		case <-before:
			before = nil

			b.fillSlots()
		case <-ended:
			ended = nil
			withdrawn := b.withdraw(w)

			switch {
			case !withdrawn: // the waiter has left the queue, so its turn is coming
			case c.Ticket.MustWait(), c.Ticket.PredecessorFailed(): // its predecessors have used up its time
				return turn{}, nil
			default:
				return turn{}, fmt.Errorf("inbox: waiting for a transaction for event %s: %w",
					c.Event.Event, context.Cause(c.Context))
			}
		}
	}
}

// fillSlots starts waiting events in the free slots.
func (b *Batches) fillSlots() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.fillSlotsLocked()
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

func (b *Batches) fillSlotsLocked() {
	for len(b.waiting) > 0 {
		slots, size := b.plan()
		if b.slotsInUse >= slots || b.awaitsMore(slots, size) {
			return
		}

		waiters := b.takeWaiters(size)
		if len(waiters) == 0 {
			return
		}

		b.budget.acquire(b.slotsInUse)
		b.slotsInUse++
		s := &slot{admission: b.scheduler.begin(time.Now())}

		for _, w := range waiters {
			w.slot = s
		}

		if len(waiters) > 1 {
			b.start(s, waiters)
		} else {
			s.timer = time.AfterFunc(b.p.DB.Timing.Slot, func() { b.release(s) })
			waiters[0].turn <- turn{slot: s}
		}
	}
}

// awaitsMore reports whether a free slot stays empty until more events arrive or another transaction ends. After a
// large batch, the next events arrive gradually, and the first few would occupy its slot with a small batch. So while
// many slots are busy, the queue must first reach about three quarters of the usual batch size.
func (b *Batches) awaitsMore(slots, size int) bool {
	busy := b.slotsInUse >= max(2, slots/2)
	if !busy || b.waiting[0].alone {
		return false
	}

	usualSize := min(size, len(b.running)/b.slotsInUse)

	return len(b.waiting) < usualSize*3/4-1
}

// takeWaiters removes the next waiters from the queue: either one event that must run alone, or a batch of up to size
// events.
//
// A second delivery of an event stays in the queue until the first delivery has ended. In a batch, it would make all
// members wait for the database's lock. A message also waits for the previous message of its ordering key, unless both
// are in the same batch.
func (b *Batches) takeWaiters(size int) (waiters []*waiter) {
	var (
		batch = make(map[*ordering.Outcome]bool) // the outcomes of the taken waiters that a successor may join
		last  bool                               // nothing more is taken
		rest  []*waiter
		i     int
	)

	for ; i < len(b.waiting) && !last; i++ {
		w := b.waiting[i]
		ticket := w.call.Ticket
		w.alone = w.alone || w.call.IsThrottled()

		switch {
		case ticket.PredecessorFailed():
			w.turn <- turn{}
		case b.running[w.call.Event.Key] != nil,
			ticket.MustWait() && !batch[ticket.Predecessor()],
			w.alone && len(waiters) > 0:
			rest = append(rest, w)
		case len(waiters) > 0 && b.p.ConfiguredOptions(w.call) != b.p.ConfiguredOptions(waiters[0].call):
			// The event belongs to another consumer, which has other transaction options.
			rest = append(rest, w)
		default:
			b.running[w.call.Event.Key] = w
			batch[ticket.Outcome()] = !w.call.HasPublished() // see errPublishes
			waiters = append(waiters, w)
			last = w.alone || len(waiters) == size
		}
	}

	// Move the skipped waiters up against the unvisited part of the queue, and cut off the freed front.
	removed := i - len(rest)
	copy(b.waiting[removed:], rest)
	clear(b.waiting[:removed])
	b.waiting = b.waiting[removed:]

	return waiters
}

// slot is the right to run one transaction. It is released when the transaction ends or takes too long.
type slot struct {
	admission admission
	timer     *time.Timer
	freed     bool
}

// runAlone processes an event in its slot, and then releases the slot.
func (b *Batches) runAlone(c *process.Call, s *slot, used *usage) (member *process.Member, err error) {
	*used = usage{}

	err = call.Observe(func() (err error) {
		member, err = b.p.RunAlone(c)

		return err
	}, func(_ call.Ending, err error) {
		ignored := err == nil && member.Outcome == attempt.Ignored
		b.finishAlone(c, s, *used, err, ignored)
	})

	return member, err
}

// finishAlone is called when an event has been processed alone. If that has failed, the event becomes a suspect.
func (b *Batches) finishAlone(c *process.Call, s *slot, used usage, err error, ignored bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	switch {
	case err == nil:
		delete(b.suspects, c.Event.Key)
	case b.suspects == nil || len(b.suspects) >= maxSuspects:
		b.suspects = map[identity.Key]struct{}{c.Event.Key: {}}
	default:
		b.suspects[c.Event.Key] = struct{}{}
	}

	o := observation{size: 1, finished: 1, inFlight: b.inFlight()}
	w := b.forgetRunning(c)
	if w != nil {
		o.usage = used
		o.repeated = w.repeated
	}

	if err != nil || ignored {
		o.ending = failed
	}

	if b.collects.Load() { // the events of a batch share one call, so this time says nothing about each event
		o.inHandlers = 0
		o.fastestCall = 0
	}

	b.releaseLocked(s, o)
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

// abandon stops waiting for a function that may never return: its slot times out now, and the event's next attempt may
// start.
func (b *Batches) abandon(c *process.Call) {
	b.mu.Lock()
	defer b.mu.Unlock()

	w := b.forgetRunning(c)
	if w != nil && !w.slot.freed {
		w.slot.timer.Reset(0)
	}

	b.fillSlotsLocked()
}

// release releases a slot that has timed out, and starts waiting events.
func (b *Batches) release(s *slot) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.releaseLocked(s, observation{})
}

func (b *Batches) releaseLocked(s *slot, o observation) {
	s.timer.Stop()

	if s.freed { // the slot was released earlier, for example by its timer
		b.scheduler.learn(time.Now(), s.admission, o)
	} else {
		s.freed = true
		b.slotsInUse--
		b.budget.release(b.slotsInUse)
		b.scheduler.end(time.Now(), s.admission, o)
	}

	b.fillSlotsLocked()
}
