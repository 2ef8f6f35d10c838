package worker

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// quarantine lets one suspect of an inbox run at a time, while no other handler starts. A suspect is a message that may
// have crashed a process (see crashes.go). If the process dies while a suspect runs alone, that suspect is to blame.
//
//  1. dispatchFetched finds a suspect among the fetched messages, sets taken, and calls runAlone.
//  2. runAlone sets exclusive. From now on, takeSlots and tryStartUnstored let no other handler start.
//  3. runAlone returns the fetched messages to the table, and waits until all subscriptions are idle.
//  4. dispatchOne leases and dispatches one message at a time, and runAlone waits for each outcome.
//  5. runAlone clears exclusive, and clears taken once the last of these messages has finished.
//
// The waits in steps 3 and 4 are limited, see awaitDuringQuarantine.
type quarantine struct {
	taken     atomic.Bool // a subscription is running its suspects
	exclusive atomic.Bool // other messages have to wait
}

// dispatchFetched queues fetched messages for dispatching. If a suspect is among them, it runs them one at a time
// instead.
func (s *subscription) dispatchFetched(b *backlog, deliveries []*delivery) (quarantined bool) {
	hasSuspect := slices.ContainsFunc(deliveries, func(d *delivery) bool { return d.row.suspect })
	if hasSuspect && s.workers.quarantine.taken.CompareAndSwap(false, true) {
		s.runAlone(b, deliveries)

		return true
	}

	for _, d := range deliveries {
		if d.row.suspect { // another suspect is running
			s.setAside(d, queue.Completion{Outcome: queue.Postponed, Delay: s.host.DB.Timing.Poll})
		} else {
			s.ready <- d
		}
	}

	return false
}

// runAlone runs messages one at a time. It first returns them all to the front of the queue, and then leases each
// message again: if they waited under their leases, a crash would count against all of them. The caller has set
// quarantine.taken.
func (s *subscription) runAlone(b *backlog, deliveries []*delivery) {
	s.workers.quarantine.exclusive.Store(true)
	advice.CrashSuspects.Log(s.host.Logger, nil, s.fields().Add(watermill.LogFields{"messages": len(deliveries)}))

	for _, d := range deliveries {
		s.setAside(d, queue.Completion{Outcome: queue.Returned})
	}

	s.awaitDuringQuarantine(s.workers.areIdle)

	lastIsFinished := func() bool { return true } // no message has been dispatched yet

	for range deliveries {
		d := s.dispatchOne(b)
		if d == nil {
			break
		}

		lastIsFinished = d.recorded.Load
		if !s.awaitDuringQuarantine(lastIsFinished) {
			break
		}
	}

	s.workers.quarantine.exclusive.Store(false)
	s.workers.Wake()

	s.handlers.Go(func() { // a slow suspect goes on beside other messages, but not beside other suspects
		pollUntil(s.life.working, lastIsFinished)
		s.workers.quarantine.taken.Store(false)
	})
}

// dispatchOne leases and dispatches the first due message. It returns nil if that is not possible now.
func (s *subscription) dispatchOne(b *backlog) *delivery {
	if s.life.isEnding() || s.slots.take(1) == 0 {
		return nil
	}

	deliveries, _ := s.fetch(b, new(cursor), 1) // the next regular fetch reports a lasting error
	if len(deliveries) == 0 {
		return nil
	}

	d := deliveries[0]
	if d.row.suspect && !d.row.crashes.marked { // a crash is blamed only on a marked message, so mark it first
		s.setAside(d, queue.Completion{Outcome: queue.Returned})
	} else {
		s.ready <- d
	}

	return d
}

// setAside returns a leased message to the table without counting the attempt, and marks it if it is a suspect.
func (s *subscription) setAside(d *delivery, end queue.Completion) {
	var mark error
	if d.row.suspect {
		mark = errSuspect
	}

	s.completeUnhandled(d, end, mark)
}

// takeSlots reserves up to n slots, and none during a quarantine.
func (s *subscription) takeSlots(n int) int {
	n = s.slots.take(n)

	// Check only after taking the slots. A quarantine that begins after this check then sees them in use, and waits.
	if s.workers.quarantine.exclusive.Load() {
		s.slots.give(n)

		return 0
	}

	return n
}

// tryStartUnstored counts a running handler that has no slot, and returns false during a quarantine.
func (s *subscription) tryStartUnstored() bool {
	s.unstored.Add(1)
	if s.workers.quarantine.exclusive.Load() {
		s.unstored.Add(-1)

		return false
	}

	return true
}

// isIdle reports whether a crash would cost no message of this subscription an attempt.
func (s *subscription) isIdle() bool {
	return s.slots.available() >= s.settings.Concurrency && s.unstored.Load() == 0 &&
		s.storingRedeliveries.Load() == 0 && time.Since(*s.lastRedelivery.Load()) >= s.host.DB.Timing.RedeliveryQuiet
}

// noteRedelivery keeps the subscription from counting as idle for Timing.RedeliveryQuiet, so suspects wait that long.
func (s *subscription) noteRedelivery() {
	s.lastRedelivery.Store(new(time.Now()))
}

// awaitDuringQuarantine waits for a condition for a limited time, so that a slow or hung handler cannot stop the whole
// inbox.
func (s *subscription) awaitDuringQuarantine(condition func() bool) bool {
	ctx, cancel := context.WithTimeout(s.life.receiving, s.host.DB.Timing.QuarantineWait)
	defer cancel()

	return pollUntil(ctx, condition)
}

// quarantinePoll is how often a quarantine checks its conditions. Polling keeps its cost out of the path of other
// messages.
const quarantinePoll = 5 * time.Millisecond

// pollUntil reports whether a condition has become true before ctx ended.
func pollUntil(ctx context.Context, condition func() bool) bool {
	for !condition() {
		timing.Sleep(ctx, quarantinePoll)
		if ctx.Err() != nil {
			return false
		}
	}

	return true
}
