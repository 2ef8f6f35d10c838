package worker

import (
	"context"
	"slices"
	"sync"
	"time"
)

// A subscription is serial unless an option asks for concurrency (see ordering.Concurrency). It then adds no
// concurrency to that of its broker's subscriber:
//
//   - It has one slot, and so leaves the other stored messages to other processes. The first stored message with an
//     ordering key opens the remaining slots, because different keys may run at once.
//   - A stored message without an ordering key runs beside no other message without a key; see turnstile.

// enterTurnstile waits until a message may be handled, and returns false if the subscription ends or the wait expires
// first. expired may be nil.
func (s *subscription) enterTurnstile(d *delivery, expired <-chan time.Time) bool {
	return !s.needsTurnstile(d) || s.turnstile.enter(s.life.receiving, d, expired)
}

func (s *subscription) leaveTurnstile(d *delivery) {
	if s.needsTurnstile(d) {
		s.turnstile.leave(d)
	}
}

func (s *subscription) needsTurnstile(d *delivery) bool {
	return s.turnstile != nil && d.row.orderingKey == 0
}

// turnstile admits calls in the order of their arrival: a stored message alone, and direct messages together. Direct
// messages overlap only if the broker's subscriber delivers them so, as it does for Kafka's partitions.
//
// Behind such a subscriber, a call may hang or wait for another partition without stopping that partition, and the
// turnstile must not change that. So once direct messages have overlapped, a call holds up others only for patience.
type turnstile struct {
	patience time.Duration

	mu         sync.Mutex
	calls      []*passage // the admitted calls, followed by the waiting calls
	overlapped bool
}

// passage is one call at a turnstile.
type passage struct {
	delivery *delivery
	isShared bool
	since    time.Time     // zero while the call waits
	admitted chan struct{} // closed when since is set
}

// enter waits until the call is admitted, and returns false if ctx ends or the wait expires first. After true, the
// caller must call leave.
func (t *turnstile) enter(ctx context.Context, d *delivery, expired <-chan time.Time) bool {
	p := &passage{delivery: d, isShared: d.isDirect(), admitted: make(chan struct{})}

	if t.join(p) {
		return true
	}

	const checksPerPatience = 10

	check := time.NewTicker(t.patience / checksPerPatience)
	defer check.Stop()

	for {
		select {
		case <-p.admitted:
			return true
		case <-check.C:
			t.forgetOverdue()

			continue
		case <-expired:
		case <-ctx.Done():
		}

		t.leave(d)

		return false
	}
}

// join queues a call, and reports whether it is admitted at once.
func (t *turnstile) join(p *passage) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if p.isShared && !t.overlapped {
		t.overlapped = slices.ContainsFunc(t.calls, func(other *passage) bool { return other.isShared })
	}

	t.calls = append(t.calls, p)
	t.admit()

	return !p.since.IsZero()
}

func (t *turnstile) leave(d *delivery) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.calls = slices.DeleteFunc(t.calls, func(p *passage) bool { return p.delivery == d })
	t.admit()
}

// forgetOverdue lets the waiting calls pass the calls that have run for longer than patience.
func (t *turnstile) forgetOverdue() {
	t.mu.Lock()
	defer t.mu.Unlock()

	if !t.overlapped {
		return
	}

	t.calls = slices.DeleteFunc(t.calls, func(p *passage) bool {
		return !p.since.IsZero() && time.Since(p.since) >= t.patience
	})
	t.admit()
}

// admit admits the first call and, if that call is shared, the shared calls that follow it. The caller holds t.mu.
func (t *turnstile) admit() {
	for i, p := range t.calls {
		joinsFirst := p.isShared && t.calls[0].isShared
		if i > 0 && !joinsFirst {
			return
		}

		if p.since.IsZero() {
			p.since = time.Now()
			close(p.admitted)
		}
	}
}
