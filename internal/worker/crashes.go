package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// A crash ends the attempts of all running messages, and nothing tells which message caused it. So a message becomes a
// suspect when its lease expires repeatedly, and suspects run alone. Only a message whose lease expired
// while it ran alone becomes a dead letter for that. All processes read this state from the message's last error. To
// "mark" a suspect is to write errSuspect as its last error, which happens before the suspect runs alone.

// suspectAfter is the number of expired leases in a row that makes a suspect. A single crash usually has other causes,
// and must not slow the consumer down.
const suspectAfter = 2

// errSuspect is the last error of a suspect. Its text is stored data: do not change it.
var errSuspect = errors.New("inbox: suspected of crashing its process, so it runs alone")

// crashRecord is the part of a message's last error that tells about crashes.
type crashRecord struct {
	expiries int  // leases that have expired since the last recorded outcome
	marked   bool // the message was marked as a suspect before those leases began
}

func parseCrashRecord(lastError string) (r crashRecord) {
	for strings.HasPrefix(lastError, queue.LeaseExpired) {
		lastError = lastError[len(queue.LeaseExpired):]
		r.expiries++
	}

	r.marked = lastError == errSuspect.Error()

	return r
}

// lastErrorOf returns the text to store for an error. A handler's error must not read as a crash record, whatever its
// text.
func lastErrorOf(err error) string {
	text := identity.LastError(err)
	if !errors.Is(err, errSuspect) && parseCrashRecord(text) != (crashRecord{}) {
		return identity.LastError(fmt.Errorf("error: %w", err))
	}

	return text
}

// judgeAttempt reports whether a leased message is a suspect, or returns why it gets no further attempt. A message
// whose last allowed attempt died beside other messages gets an extra attempt.
func judgeAttempt(l queue.Leased, maxAttempts int) (suspect bool, exhausted error) {
	r := parseCrashRecord(l.LastError)
	crashedAlone := r.marked && r.expiries > 0
	crashedNearLimit := r.expiries > 0 && l.Attempts >= maxAttempts

	switch {
	case l.Processed: // only its outputs remain to be published
		return false, nil
	case crashedAlone && l.Attempts > maxAttempts:
		return false, fmt.Errorf(
			"inbox: out of attempts after %d: the process died, or lost its lease, while it handled this message alone",
			l.Attempts-1)
	case r.marked, r.expiries >= suspectAfter, crashedNearLimit:
		return true, nil
	case l.Attempts > maxAttempts:
		return false, fmt.Errorf("inbox: out of attempts after %d: WithMaxAttempts was lowered", l.Attempts-1)
	default:
		return false, nil
	}
}

// isRedelivered reports whether the broker has delivered a message before, perhaps to a process that crashed because of
// the message. Watermill's AMQP subscriber and the modules in brokers/ set these keys.
func isRedelivered(msg *message.Message) bool {
	return msg.Metadata["_watermill_amqp_redelivered"] == "true" || msg.Metadata["nats_redelivered"] == "true"
}

// isolationPoll is how often an isolation checks its conditions. Polling keeps its cost out of the path of other
// messages.
const isolationPoll = 5 * time.Millisecond

// isolation lets one suspect of an inbox run at a time, while no other handler starts.
type isolation struct {
	taken     atomic.Bool // a subscription is running its suspects
	exclusive atomic.Bool // other messages have to wait
}

// takeSlots reserves up to n slots, and none during an isolation.
func (s *subscription) takeSlots(n int) int {
	n = s.slots.take(n)

	// Check only after taking the slots. An isolation that begins after this check then sees them in use, and waits.
	if s.workers.isolation.exclusive.Load() {
		s.slots.give(n)

		return 0
	}

	return n
}

// tryStartUnstored counts a running handler that has no slot, and returns false during an isolation.
func (s *subscription) tryStartUnstored() bool {
	s.unstored.Add(1)
	if s.workers.isolation.exclusive.Load() {
		s.unstored.Add(-1)

		return false
	}

	return true
}

// noteRedelivery makes suspects wait for Timing.RedeliveryQuiet from now on.
func (s *subscription) noteRedelivery() {
	now := time.Now()
	s.lastRedelivery.Store(&now)
}

// isIdle reports whether a crash would cost no message of this subscription an attempt.
func (s *subscription) isIdle() bool {
	return s.slots.available() >= s.settings.Concurrency && s.unstored.Load() == 0 &&
		s.storingRedeliveries.Load() == 0 && time.Since(*s.lastRedelivery.Load()) >= s.host.DB.Timing.RedeliveryQuiet
}

// setAside returns a leased message to the table without counting the attempt, and marks it if it is a suspect.
func (s *subscription) setAside(d *delivery, end queue.Completion) {
	var mark error
	if d.row.suspect {
		mark = errSuspect
	}

	s.completeUnhandled(d, end, mark)
}

// dispatchFetched queues fetched messages for dispatching. If a suspect is among them, it runs them one at a time
// instead.
func (s *subscription) dispatchFetched(b *backlog, deliveries []*delivery) (isolated bool) {
	hasSuspect := slices.ContainsFunc(deliveries, func(d *delivery) bool { return d.row.suspect })
	if hasSuspect && s.workers.isolation.taken.CompareAndSwap(false, true) {
		s.isolate(b, deliveries)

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

// isolate runs messages one at a time. It first returns them all to the front of the queue, and then leases each
// message again: if they waited under their leases, a crash would count against all of them. The caller has set
// isolation.taken.
func (s *subscription) isolate(b *backlog, deliveries []*delivery) {
	s.workers.isolation.exclusive.Store(true)
	advice.CrashSuspects.Log(s.host.Logger, errSuspect,
		s.fields().Add(watermill.LogFields{"messages": len(deliveries)}))

	for _, d := range deliveries {
		s.setAside(d, queue.Completion{Outcome: queue.Returned})
	}

	s.awaitDuringIsolation(s.workers.areIdle)

	finished := func() bool { return true }

	for range deliveries {
		d := s.dispatchOne(b)
		if d == nil {
			break
		}

		finished = d.recorded.Load
		if !s.awaitDuringIsolation(finished) {
			break
		}
	}

	s.workers.isolation.exclusive.Store(false)
	s.workers.Wake()

	s.handlers.Go(func() { // a slow suspect goes on beside other messages, but not beside other suspects
		pollUntil(s.life.working, finished)
		s.workers.isolation.taken.Store(false)
	})
}

// dispatchOne leases and dispatches the first due message. It returns nil if that is not possible now.
func (s *subscription) dispatchOne(b *backlog) *delivery {
	if s.life.isEnding() || s.slots.take(1) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(s.life.messages, s.host.DB.Timing.Statement)
	defer cancel()

	deliveries, _ := s.fetch(ctx, b, new(cursor), 1) // the next regular fetch reports a lasting error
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

// awaitDuringIsolation waits for a condition for a limited time, so that a slow or hung handler cannot stop the whole
// inbox.
func (s *subscription) awaitDuringIsolation(condition func() bool) bool {
	ctx, cancel := context.WithTimeout(s.life.receiving, s.host.DB.Timing.IsolationWait)
	defer cancel()

	return pollUntil(ctx, condition)
}

// pollUntil reports whether a condition has become true before ctx ended.
func pollUntil(ctx context.Context, condition func() bool) bool {
	for !condition() {
		store.Sleep(ctx, isolationPoll)
		if ctx.Err() != nil {
			return false
		}
	}

	return true
}
