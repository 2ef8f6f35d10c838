// Package throttle runs the transactions of a consumer one at a time while they keep conflicting.
//
// A handler's transaction keeps the locks that a pool would release after each statement. Handlers that never conflict
// on a pool can therefore deadlock in almost every transaction, and repeating them concurrently only causes the next
// deadlock.
package throttle

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Each conflict adds conflictDebt to a consumer's debt, and each other transaction subtracts 1. So three conflicts
	// within about ten transactions exceed maxDebt, however rare conflicts are on average.
	conflictDebt = 10
	maxDebt      = 2 * conflictDebt

	// The length of a serial phase, in transactions. It doubles each time the conflicts return before the debt is
	// repaid.
	firstPhase      = 16
	persistentPhase = 4 * firstPhase
	longestPhase    = 64 * firstPhase

	// phaseTime is the time that a serial phase has for each of its transactions. Slow handlers end the phase early.
	phaseTime = time.Second / firstPhase

	// maxWait limits a wait during which other transactions keep ending, as a multiple of the caller's patience.
	maxWait = 4
)

// Throttle limits the concurrency of a consumer whose transactions keep conflicting:
//
//	state       transactions begin                  the state ends
//	open        at once, without a lock             when the debt exceeds maxDebt
//	serial      one at a time, in order of arrival  after the phase's transactions or its time
//	recovering  two for each transaction that ends  when the debt is repaid (open) or exceeds maxDebt again (serial)
//
// Recovery is gradual, like TCP's slow start, so that a relapse costs one or two transactions and not all that were
// waiting. The throttle only delays transactions, and no guarantee depends on it. Its zero value is open. It is safe
// for concurrent use.
//
// For example, three conflicts in a row raise the debt to 30. The next 16 transactions then run one at a time, and the
// debt is set to 20. After that phase, 20 transactions without a conflict repay the debt, and the throttle is open
// again. If the debt exceeds 20 before that, the next serial phase has 32 transactions.
type Throttle struct {
	// running counts the permits that are in use, which must be 0 before a serial transaction begins. If a handler
	// seems to hang, Acquire replaces the counter, so that its permit no longer counts.
	running atomic.Pointer[atomic.Int32]

	// These fields are changed under mu, and also read without it.
	debt  atomic.Int32
	phase atomic.Int32 // the length of the latest serial phase; 0 while the throttle is open
	ended atomic.Int64 // counts released permits, as a sign of progress

	mu       sync.Mutex
	left     int32         // the transactions that the serial phase has yet to admit
	deadline time.Time     // the end of the serial phase; zero until it has admitted a transaction
	waiting  []chan Permit // in order of arrival; each has room for its permit
}

// Permit is the right to run one transaction.
type Permit struct {
	running   *atomic.Int32 // the counter that includes this permit
	revocable bool          // it was granted while the throttle was open
}

// IsOpen reports whether transactions begin at once.
func (t *Throttle) IsOpen() bool { return t.phase.Load() == 0 }

// Acquire waits until a transaction may begin. The caller must pass the permit to Release.
//
// The running handler may be waiting for the caller, so Acquire always succeeds in the end: when no transaction has
// ended for the duration of patience, after maxWait times that duration, when ctx ends, or when half of the time until
// the deadline of ctx has passed. A nested caller does not wait at all.
func (t *Throttle) Acquire(ctx context.Context, patience time.Duration, isNested func() bool) Permit {
	if open := t.IsOpen(); open || isNested() {
		return t.newPermit(open)
	}

	limit := maxWait * patience
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}

	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	granted := t.enqueue()

	for {
		ended := t.ended.Load()

		select {
		case p := <-granted:
			return p
		case <-ctx.Done():
			return t.skipQueue(granted)
		case <-time.After(patience):
			if t.ended.Load() == ended {
				t.running.Store(nil) // a handler that hangs must not delay every later transaction

				return t.skipQueue(granted)
			}
		}
	}
}

// IsRevoked reports whether the throttle has closed since it granted p. The holder may have waited for a connection
// meanwhile, together with any number of other holders. It should release p and acquire another permit before it calls
// the handler.
func (t *Throttle) IsRevoked(p Permit) bool { return p.revocable && !t.IsOpen() }

// Release returns the permit of an ended transaction, and reports whether the transaction's conflict has outlasted
// several serial phases.
func (t *Throttle) Release(p Permit, conflict bool) (persistent bool) {
	p.running.Add(-1)
	if !conflict && t.debt.Load() == 0 {
		return false
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	t.ended.Add(1)

	switch {
	case t.isSerial(): // conflicts come from transactions that began earlier, and their absence proves nothing
	case !conflict:
		t.repayLocked()
	default:
		debt := t.debt.Add(conflictDebt)
		if debt > maxDebt {
			t.beginPhase()
			persistent = t.phase.Load() >= persistentPhase
		}
	}

	t.admit(2) // during recovery, two transactions begin for each transaction that ends

	return persistent
}

// Repay records an event that has succeeded without a permit.
func (t *Throttle) Repay() {
	if t.debt.Load() == 0 || !t.IsOpen() {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if t.IsOpen() {
		t.repayLocked()
	}
}

func (t *Throttle) repayLocked() {
	t.debt.Store(max(0, t.debt.Load()-1))
	if t.debt.Load() == 0 {
		t.phase.Store(0)
		t.admit(len(t.waiting))
	}
}

// BeginLongestPhase is called after a conflict that has cost so much time that it must not recur soon.
func (t *Throttle) BeginLongestPhase() {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.phase.Store(longestPhase)
	t.beginPhase()
}

// beginPhase begins a serial phase that is twice as long as the previous one, from firstPhase up to longestPhase.
func (t *Throttle) beginPhase() {
	t.left = min(max(firstPhase, 2*t.phase.Load()), longestPhase)
	t.deadline = time.Time{}
	t.phase.Store(t.left)
	t.debt.Store(maxDebt)
}

func (t *Throttle) isSerial() bool {
	return t.left > 0 && (t.deadline.IsZero() || time.Now().Before(t.deadline))
}

func (t *Throttle) enqueue() chan Permit {
	t.mu.Lock()
	defer t.mu.Unlock()

	granted := make(chan Permit, 1)
	t.waiting = append(t.waiting, granted)
	if len(t.waiting) == 1 {
		t.admit(1)
	}

	return granted
}

// admit grants permits to at most n waiting callers.
func (t *Throttle) admit(n int) {
	for range min(n, len(t.waiting)) {
		if t.isSerial() && t.counter().Load() != 0 {
			return
		}

		t.grant(0)
	}
}

// skipQueue returns the permit of a caller that cannot wait any longer.
func (t *Throttle) skipQueue(granted chan Permit) Permit {
	t.mu.Lock()
	defer t.mu.Unlock()

	if i := slices.Index(t.waiting, granted); i >= 0 {
		t.grant(i)
	}

	return <-granted
}

// grant gives a permit to the waiting caller with index i. The time of a serial phase begins with its first permit,
// because the earlier transactions can take long to end: PostgreSQL needs a second to detect each of their deadlocks.
func (t *Throttle) grant(i int) {
	if t.deadline.IsZero() {
		t.deadline = time.Now().Add(time.Duration(t.left) * phaseTime)
	}

	t.waiting[i] <- t.newPermit(t.IsOpen())
	t.waiting = slices.Delete(t.waiting, i, i+1)
	t.left = max(0, t.left-1)
}

func (t *Throttle) newPermit(revocable bool) Permit {
	p := Permit{running: t.counter(), revocable: revocable}
	p.running.Add(1)

	return p
}

// counter returns the current counter of permits, and creates it if necessary.
func (t *Throttle) counter() *atomic.Int32 {
	for {
		if running := t.running.Load(); running != nil {
			return running
		}

		t.running.CompareAndSwap(nil, new(atomic.Int32))
	}
}
