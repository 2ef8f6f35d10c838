package batch

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Batches lock rows in arbitrary order, so they can deadlock. PostgreSQL looks for a deadlock only after a second, so
// its batches get a shorter lock timeout. chooseLockTimeout picks that timeout from the handler's recent [contention].
//
// The timeout brings a risk. SQL can suppress its error, for example with EXCEPTION WHEN OTHERS, and thereby drop a
// write that would have succeeded outside a batch. The server keeps no trace of that. So withinLockTimeout times all of
// the user's code, and a batch is rolled back if any call lasted long enough for the timeout to expire.

const (
	minLockTimeout   = 25 * time.Millisecond
	firstLockTimeout = 100 * time.Millisecond
	maxLockTimeout   = 500 * time.Millisecond
)

// batchLimiter is an engine that detects deadlocks late, and on which many subtransactions are expensive. Its claims
// apply [store.Tx].LockTimeout.
type batchLimiter interface {
	// RunDeferred runs the triggers that would otherwise run in the commit, and reports whether the claims still stand.
	RunDeferred(ctx context.Context, tx *store.Tx) (open bool, err error)
}

// chooseLockTimeout returns the lock timeout for a batch that has just got its slot. The caller holds the mutex.
func (b *Batches) chooseLockTimeout(size int) time.Duration {
	if b.limiter == nil {
		return 0
	}

	expected := b.scheduler.sizer.expectedDuration(size)
	if b.collects.Load() {
		return b.contention.forBatchFunc(expected)
	}

	// If the other transactions have more than one event on average, at least one of them is a batch.
	otherEvents := len(b.running) - size
	otherTransactions := b.slotsInUse - 1
	besideOtherBatches := otherEvents > otherTransactions

	return b.contention.forHandlers(expected, besideOtherBatches)
}

var errMayHaveTimedOut = errors.New("a call outlasted the batch's lock timeout, and may have suppressed its error")

// withinLockTimeout calls a function that runs the user's code, and fails if the lock timeout may have expired
// meanwhile.
func (r *batch) withinLockTimeout(fn func() error) error {
	start := time.Now()

	err := fn()
	if err == nil && r.Store.LockTimeout > 0 && time.Since(start) >= r.Store.LockTimeout {
		return errMayHaveTimedOut
	}

	return err
}

// checkBeforeCommit is the last check of a transaction. Under a lock timeout it also runs deferred triggers, because
// timing them in the commit would be too late.
func (r *batch) checkBeforeCommit(ctx context.Context, m *process.Member) error {
	if r.batches.limiter == nil || r.Store.LockTimeout == 0 {
		const thorough = true // also detects a handler's COMMIT that is followed by BEGIN

		return m.CheckClaim(ctx, thorough)
	}

	if err := m.Check(); err != nil {
		return err
	}

	return r.withinLockTimeout(func() error {
		open, err := r.batches.limiter.RunDeferred(ctx, r.Store)
		if err == nil && !open {
			return sql.ErrTxDone
		}

		return err
	})
}

// contention chooses the lock timeout for the batches of one handler. A short timeout resolves deadlocks quickly, and a
// long timeout lets a batch survive a slow call or a pause of the process. contention is not safe for concurrent use.
type contention struct {
	lastConflict time.Time
	floor        time.Duration // the shortest timeout to choose
}

func newContention() contention { return contention{floor: firstLockTimeout} }

// forHandlers returns the timeout for a batch with an expected duration. The timeout is long enough to wait for a
// similar batch.
func (c *contention) forHandlers(expected time.Duration, besideOtherBatches bool) time.Duration {
	if !c.lastConflict.IsZero() {
		expected = min(expected, targetHold) // any excess comes from lock waits, which a longer timeout prolongs
	} else if !besideOtherBatches {
		return maxLockTimeout
	}

	return min(max(c.floor, 2*expected), maxLockTimeout)
}

// forBatchFunc returns the timeout for a function of inbox.Batch, or 0 for none. Such a function can lock its rows in
// order, and may outlast any timeout in every batch. So it gets no timeout before the first conflict, or where handlers
// would get the longest timeout.
func (c *contention) forBatchFunc(expected time.Duration) time.Duration {
	const besideOtherBatches = false

	if timeout := c.forHandlers(expected, besideOtherBatches); timeout < maxLockTimeout {
		return timeout
	}

	return 0
}

// noteConflict records an error of the server about a lock.
func (c *contention) noteConflict(now time.Time) {
	c.lastConflict = now
	c.floor = minLockTimeout
}

// noteOutlasted records that a call has outlasted a timeout without an error, so later timeouts must be longer. It does
// nothing if another batch has had a conflict since this batch began, because the call's duration then says nothing
// about the timeout.
func (c *contention) noteOutlasted(began time.Time, timeout time.Duration) {
	if began.After(c.lastConflict) {
		c.floor = max(c.floor, 2*timeout)
	}
}
