// Package batch lets several events of one handler share a transaction, see inbox.WithBatching. [Batches] is a
// [process.Scheduler], which the inbox attaches to a handler only if that option is set.
//
//	batches.go                          the way of one event, in a batch or alone
//	queue.go, slots.go                  where events wait, and when they start
//	transaction.go                      one shared transaction; it uses claim.go and collect.go
//	finish.go, giveup.go, unclaim.go    its end, also if it takes too long or fails
//	usage.go, locktimeout.go            its limits
//	scheduler.go, trials.go, sizer.go   the number of slots and the batch size
//	budget.go                           each handler's share of the connection pool
//
// Batches.mu guards the queue, the scheduler and the progress of each batch.
//
// All user code in a batch must run inside withinLockTimeout.
package batch

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// Batches decides which events of one handler share a transaction. It sets no timer to collect them. A slot is the
// right to run one transaction. While there is a free slot, an event is processed at once. Otherwise it waits until a
// slot becomes free, which then takes a batch of waiting events. So at low load each event has its own transaction. The
// scheduler sets the number of slots and the batch size. Batches is safe for concurrent use, and has goroutines only
// while batches run.
//
// An event takes these steps on its own goroutine:
//
//  1. AwaitTurn gives the call the ticket of its ordering key.
//  2. Run calls process, and calls it again after a database outage.
//  3. process puts the event into the queue, and waits. A batch may process the event meanwhile, on the batch's
//     goroutine. If that batch fails, the event returns to the queue.
//  4. If the event gets a slot instead of a batch's result, runAlone processes it in a transaction of its own.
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

	err := b.p.DB.Outages.For(c.Event.ShardKey).Hold(c.Waiting, func() (err error) {
		result, err = b.process(c, used)

		return err
	})
	if err != nil {
		return attempt.Failure(err)
	}

	return result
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
	case t.member == nil: // the turn is a refusal
		return attempt.Result{Outcome: attempt.Refused}, nil
	default:
		return t.member.Result(), nil
	}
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

// maxSuspects limits the memory for events that failed. At the limit, all suspects are forgotten. The next batch with
// such an event fails, and finds it again.
const maxSuspects = 10_000

// finishAlone is called when an event has been processed alone, and releases its slot. If the event has failed, it
// becomes a suspect: its later deliveries run alone until one succeeds. ignored means that the handler has returned
// ErrSkip, which would also have failed a batch.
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
