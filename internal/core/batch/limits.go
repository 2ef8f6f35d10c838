package batch

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/pool/session"
	"github.com/watermill-inbox/inbox/internal/store"
)

// maxHold is the total time in handlers after which a batch is stopped, because its handlers are far slower than
// predicted. A batch continues if most of its handlers have already run.
const maxHold = time.Second

var errOversized = errors.New("the batch would take too long or have too many subtransactions")

// batchLimiter is an engine that detects deadlocks late, and on which many subtransactions are expensive. Its claims
// apply [store.Tx].LockTimeout.
type batchLimiter interface {
	// RunDeferred runs the triggers that would otherwise run in the commit, and reports whether the claims still stand.
	RunDeferred(ctx context.Context, tx *store.Tx) (open bool, err error)
}

// usage is what the handlers of a transaction have consumed.
type usage struct {
	calls           int
	inHandlers      time.Duration
	fastestCall     time.Duration
	subtransactions int // the highest number of savepoints that one call has set
}

// measure calls run, which runs one handler in the session s, and adds the call to u.
func (b *Batches) measure(u *usage, s *session.Session, run func() error) error {
	savepoints := s.SavepointCount()
	start := time.Now()

	u.calls++
	err := run()
	took := time.Since(start)
	u.inHandlers += took

	if u.calls == 1 || took < u.fastestCall {
		u.fastestCall = took
	}

	if b.limiter != nil {
		u.subtransactions = max(u.subtransactions, s.SavepointCount()-savepoints)
	}

	return err
}

// meterAlone makes a call measure its handler whenever it runs alone. The result has the usage of the latest such run.
func (b *Batches) meterAlone(c *process.Call) *usage {
	used := new(usage)
	run := c.Run

	c.Run = func(ctx context.Context, m *process.Member) (outputs []*message.Message, err error) {
		if m.StoreTx().Batch { // the batch measures its members
			return run(ctx, m)
		}

		*used = usage{}
		err = b.measure(used, m.Transaction().Session, func() (err error) {
			outputs, err = run(ctx, m)

			return err
		})

		return outputs, err
	}

	return used
}

// isOversized reports whether another handler would take the batch beyond its limits.
func (r *batch) isOversized() bool {
	if r.batches.limiter != nil && r.Session.SavepointCount()+r.usage.subtransactions > maxSubtransactions {
		return true
	}

	mostHaveYetToRun := 2*r.usage.calls < len(r.Members)-1

	return r.usage.inHandlers > maxHold && mostHaveYetToRun
}

// Batches lock rows in arbitrary order, and PostgreSQL looks for a deadlock only after a second, so batches get a lock
// timeout. SQL can suppress the resulting error, for example with EXCEPTION WHEN OTHERS, and thereby drop a write that
// would have succeeded outside a batch. The server keeps no trace of that. So all of the user's code is timed, and a
// batch is rolled back if any call lasted long enough for the timeout to expire.

const (
	minLockTimeout   = 25 * time.Millisecond
	firstLockTimeout = 100 * time.Millisecond
	maxLockTimeout   = 500 * time.Millisecond
)

var errMayHaveTimedOut = errors.New("a call outlasted the batch's lock timeout, and may have suppressed its error")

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

// forBatchFunc returns the timeout for a function of inbox.Batch, or 0 for none. Such a function can lock its rows
// in order, and may outlast any timeout in every batch.
func (c *contention) forBatchFunc(expected time.Duration) time.Duration {
	if timeout := c.forHandlers(expected, false); timeout < maxLockTimeout {
		return timeout
	}

	return 0
}

// noteConflict records an error of the server about a lock.
func (c *contention) noteConflict(now time.Time) {
	c.lastConflict = now
	c.floor = minLockTimeout
}

// noteOutlasted records that a call has outlasted a timeout without an error. That says nothing about the timeout if
// another batch has had a conflict since this batch began.
func (c *contention) noteOutlasted(began time.Time, timeout time.Duration) {
	if began.After(c.lastConflict) {
		c.floor = max(c.floor, 2*timeout)
	}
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

	return b.contention.forHandlers(expected, otherEvents > otherTransactions)
}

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
		return m.CheckClaim(ctx, true)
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
