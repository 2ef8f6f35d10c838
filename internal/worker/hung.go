package worker

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

// slowAfter returns after how long a running handler is logged: 5 minutes with the default lease.
func (s Settings) slowAfter() time.Duration { return min(max(10*s.Lease, 10*time.Second), time.Hour) }

// maxAbandoned returns how many abandoned handlers stop a subscription. Go cannot end their goroutines, so they keep their
// memory. The limit leaves room for a few messages that hang in each of their attempts.
func (s Settings) maxAbandoned() int { return max(100, 4*s.Concurrency) }

// beat wakes all goroutines that wait for handlers at intervals, which saves a timer for each message.
type beat struct {
	next atomic.Pointer[chan struct{}]
}

func (b *beat) tick() {
	next := make(chan struct{})
	if last := b.next.Swap(&next); last != nil {
		close(*last)
	}
}

// awaitAnswer waits for an ack, a nack or the handler's timeout. It returns false if the subscription gives up before.
func (s *subscription) awaitAnswer(d *delivery) (acked, ok bool) {
	var expired <-chan struct{}

	if d.Watchdog != nil {
		expired = d.Watchdog.Expired()

		d.Watchdog.Resume()
		defer d.Watchdog.Pause()
	}

	for start, slow := time.Now(), s.settings.slowAfter(); ; {
		select {
		case <-d.Message.Acked():
			return true, true
		case <-d.Message.Nacked():
			return false, true
		case <-expired:
			return false, true
		case <-s.life.working.Done():
			return false, false
		case <-*s.beat.next.Load():
		}

		if took := time.Since(start); took >= slow && d.Watchdog == nil {
			slow = 4 * took

			s.logSlowHandler(d, took)
		}
	}
}

// logSlowHandler logs at most one handler per interval: during an outage, all of them wait.
func (s *subscription) logSlowHandler(d *delivery, took time.Duration) {
	now, last := time.Now(), s.slowLogged.Load()
	if (last == nil || now.Sub(*last) >= s.settings.slowAfter()) && s.slowLogged.CompareAndSwap(last, &now) {
		s.host.Advice.WarnAlways(advice.NoHandlerTimeout,
			fmt.Errorf("no ack or nack after %s", took.Round(time.Second)), d.Event.LogFields())
	}
}

// abandon ends an attempt whose time is used up, without waiting for the handler. It returns false if the subscription gives
// up before the handler's transaction is rolled back.
func (s *subscription) abandon(d *delivery, cause error) (c completion, ok bool) {
	d.cancel(cause)
	ordering.FromContext(d.ctx).RecordOutcome(cause) // the handler may never return to do so
	s.host.Logger.Error("Inbox abandoned a handler that timed out; find out where it hangs, or raise WithHandlerTimeout", cause, d.Event.LogFields())

	if s.slots.addAbandoned(1) == s.settings.maxAbandoned() {
		s.host.Logger.Error("Inbox starts no more handlers until abandoned handlers return; restart the process, and make the handler honour its context",
			fmt.Errorf("%d handlers have not returned after WithHandlerTimeout", s.settings.maxAbandoned()), s.fields())
	}

	rolledBack := make(chan struct{})

	go func() {
		if tx := d.Tx(); tx != nil { // it has locked the message, which would block all other completions
			tx.Abort()
		}

		close(rolledBack)

		select {
		case <-d.Message.Acked():
		case <-d.Message.Nacked():
		case <-s.life.working.Done():
		}

		s.slots.addAbandoned(-1)
		s.backlogs.wakeAll()
	}()

	select {
	case <-rolledBack:
		return d.settle(false), true
	case <-s.life.working.Done():
		return c, false
	}
}
