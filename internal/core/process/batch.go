package process

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// Batches decides which events of one handler share a transaction. There is no timer. While there is a free slot, an event
// is processed at once. Otherwise it waits until a slot becomes free, which then takes a batch of waiting events. So at low
// load each event has its own transaction. The scheduler sets the number of slots and the batch size.
// Batches is safe for concurrent use, and has goroutines only while batches run.
//
// Databases write their logs in the same way, see Helland and others, "Group Commit Timers and High Volume Transaction
// Systems", 1987. The timers described there are not needed if the next batch forms while the last one is running.
type Batches struct {
	p        *Processor
	collects atomic.Bool // the handler uses Tx.Collect

	mu         sync.Mutex
	slotsInUse int
	running    map[identity.Key]*member // events that have been taken, and not ended
	waiting    []*member
	scheduler  *scheduler
	contention contention
	suspects   map[identity.Key]struct{} // events that failed alone, and so would fail a batch
}

// maxSuspects limits the memory for events that failed. When it is reached they are forgotten; the next batch with one of
// them fails, and finds it again.
const maxSuspects = 10_000

// NewBatches returns batches of up to most events, or nil if that is one.
func (p *Processor) NewBatches(most int) *Batches {
	if most < 2 {
		return nil
	}

	return &Batches{p: p, scheduler: newScheduler(most), contention: newContention(), running: make(map[identity.Key]*member)}
}

// plan returns the number of slots and the batch size. The caller holds the mutex.
func (b *Batches) plan() (slots, size int) {
	if b.p.DB.Engine.OneWriter() {
		return b.scheduler.plan(1, b.inFlight())
	}

	connections, spare := b.p.budget.allowance(b.p.DB.Pool.Stats(), b.slotsInUse)

	slots, size = b.scheduler.plan(connections, b.inFlight())
	if slots == connections && b.scheduler.savesLittle(size) { // an idle reserve would make this slower than no batching
		slots += spare
	}

	return slots, size
}

func (b *Batches) inFlight() int { return len(b.running) + len(b.waiting) }

// member is an event that waits for its turn.
type member struct {
	work     *Work
	slot     *slot     // while it is running
	alone    bool      // it has failed in a batch, or would fail one
	repeated bool      // its handler has run before, and the scheduler has counted that call
	turn     chan turn // with a buffer, since it gets only one
}

// turn tells a waiting member what to do.
type turn struct {
	done bool  // its State is final: it was processed in a batch, or refused
	slot *slot // to process it alone with, if it is not done
}

// process processes an event in a batch, or alone when it has got a slot.
func (b *Batches) process(w *Work) error {
	t, err := b.join(w)
	w.Attempt.Unbind() // the transaction of the batch has ended

	if t.done || err != nil {
		return err
	}

	return b.alone(w, t.slot)
}

// join waits until the event was processed in a batch, or until it is its turn to be processed alone. The end of the context
// ends the waiting, unless the batch has started.
func (b *Batches) join(w *Work) (turn, error) {
	m := &member{work: w, turn: make(chan turn, 1)}
	w.batches = b

	b.mu.Lock()

	_, m.alone = b.suspects[w.Key]
	m.repeated = m.alone
	m.alone = m.alone || w.consumer.isolation.Load() != nil
	b.waiting = append(b.waiting, m)
	b.mu.Unlock()

	if !w.MayHaveOutputs && !b.collects.Load() { // outputs would be published in any order, and what is collected is done later
		w.Ticket.DispatchNext()
	}

	var before, ended <-chan struct{}
	if w.Ticket.MustWait() {
		before = w.Ticket.PredecessorDone()
	}

	if !w.InTx {
		ended = w.Context.Done()
	}

	// After a batch, the next messages arrive all at once. Let them join before the first of them starts alone. If there are
	// none, this takes no time.
	runtime.Gosched()
	b.fillSlots()

	for {
		select {
		case t := <-m.turn:
			return t, nil
		case <-before:
			before = nil

			b.fillSlots()
		case <-ended:
			ended = nil

			switch {
			case !b.withdraw(m):
			case w.Ticket.MustWait(), w.Ticket.PredecessorFailed(): // others have used up its time
				w.result.State = Refused

				return turn{done: true}, nil
			default:
				return turn{}, fmt.Errorf("inbox: waiting for a transaction for event %s: %w", w.Event.Event, context.Cause(w.Context))
			}
		}
	}
}

// fillSlots fills the free slots.
func (b *Batches) fillSlots() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.fillSlotsLocked()
}

// withdraw removes a member, and reports whether it was still waiting.
func (b *Batches) withdraw(m *member) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	i := slices.Index(b.waiting, m)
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

		members := b.take(size)
		if len(members) == 0 {
			return
		}

		b.p.budget.acquire(b.slotsInUse)
		b.slotsInUse++
		s := &slot{admission: b.scheduler.begin(time.Now())}

		for _, m := range members {
			m.slot = s
		}

		if len(members) > 1 {
			b.start(s, members)
		} else {
			s.timer = time.AfterFunc(b.p.DB.Timing.Slot, func() { b.release(s) })
			members[0].turn <- turn{slot: s}
		}
	}
}

// awaitsMore reports whether a free slot stays empty until more events arrive or another transaction ends. The successors of a
// large batch arrive gradually, and the first few would occupy its slot.
func (b *Batches) awaitsMore(slots, size int) bool {
	busy := b.slotsInUse >= max(2, slots/2)

	return busy && !b.waiting[0].alone && len(b.waiting) < min(size, len(b.running)/b.slotsInUse)*3/4-1
}

// take removes what comes next from the queue: an event that must be alone, or a batch of up to size other events.
//
// A second delivery of an event keeps waiting for the outcome of the first: in a batch it would wait for the database's lock, and all
// others with it. So does a message for that of the one before it in its line, unless that is in the same batch.
func (b *Batches) take(size int) (members []*member) {
	var (
		batch = make(map[*ordering.Outcome]bool) // of those in it
		last  bool                               // nothing more is taken
		rest  []*member
		i     int
	)

	for ; i < len(b.waiting) && !last; i++ {
		m := b.waiting[i]
		ticket := m.work.Ticket

		switch {
		case ticket.PredecessorFailed():
			m.work.result.State = Refused
			m.turn <- turn{done: true}
		case b.running[m.work.Key] != nil, ticket.MustWait() && !batch[ticket.Predecessor()], m.alone && len(members) > 0:
			rest = append(rest, m)
		case len(members) > 0 && b.p.configuredOptions(m.work) != b.p.configuredOptions(members[0].work): // of another consumer
			rest = append(rest, m)
		default:
			b.running[m.work.Key], batch[ticket.Outcome()] = m, true
			members = append(members, m)
			last = m.alone || len(members) == size
		}
	}

	removed := i - len(rest)
	copy(b.waiting[removed:], rest)
	clear(b.waiting[:removed])
	b.waiting = b.waiting[removed:]

	return members
}

// slot is the right to one transaction, until that takes too long.
type slot struct {
	admission admission
	timer     *time.Timer
	freed     bool
}

// alone processes an event with its slot, and then releases that.
func (b *Batches) alone(w *Work, s *slot) error {
	return call.Observe(func() error { return b.p.alone(w) }, func(_ call.Ending, err error) { b.finish(w, s, err) })
}

// finish is called when an event has been processed alone. If that has failed, it is a suspect.
func (b *Batches) finish(w *Work, s *slot, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	switch {
	case err == nil:
		delete(b.suspects, w.Key)
	case b.suspects == nil || len(b.suspects) >= maxSuspects:
		b.suspects = map[identity.Key]struct{}{w.Key: {}}
	default:
		b.suspects[w.Key] = struct{}{}
	}

	o := observation{size: 1, finished: 1, inFlight: b.inFlight()}
	if m := b.forgetRunning(w); m != nil && w.transaction != nil {
		o.usage, o.repeated = w.transaction.usage, m.repeated
	}

	if err != nil || w.result.State == Skipped {
		o.ending = failed
	}

	if b.collects.Load() { // a batch would share this time
		o.inHandlers, o.fastestCall = 0, 0
	}

	b.releaseLocked(s, o)
}

// forgetRunning lets other deliveries of an event start. It returns the member, or nil if the work was not running. The
// caller holds the mutex.
func (b *Batches) forgetRunning(w *Work) *member {
	m := b.running[w.Key]
	if m == nil || m.work != w {
		return nil
	}

	delete(b.running, w.Key)

	return m
}

// abandon stops waiting for a function that may never return: its slot times out now, and the event's next attempt may start.
func (b *Batches) abandon(w *Work) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if m := b.forgetRunning(w); m != nil && !m.slot.freed {
		m.slot.timer.Reset(0)
	}

	b.fillSlotsLocked()
}

// release releases a slot that has timed out, and starts what waits.
func (b *Batches) release(s *slot) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.releaseLocked(s, observation{})
}

func (b *Batches) releaseLocked(s *slot, o observation) {
	s.timer.Stop()

	if s.freed {
		b.scheduler.learn(time.Now(), s.admission, o)
	} else {
		s.freed = true
		b.slotsInUse--
		b.p.budget.release(b.slotsInUse)
		b.scheduler.end(time.Now(), s.admission, o)
	}

	b.fillSlotsLocked()
}
