package process

import (
	"context"
	"database/sql"
	"errors"
	"time"
)

// Batches lock rows in arbitrary order, and PostgreSQL looks for a deadlock only after a second, so batches get a lock timeout.
// SQL can suppress the resulting error, for example with EXCEPTION WHEN OTHERS, and thereby drop a write that would have
// succeeded outside a batch. The server keeps no trace of that. So all of the user's code is timed, and a batch is rolled back if
// any call lasted long enough for the timeout to expire.

const (
	// longLockTimeout is the default. It lets a batch survive a slow call, or a pause of the process.
	longLockTimeout = 500 * time.Millisecond
	// shortLockTimeout applies for contentionMemory after a lock conflict.
	shortLockTimeout = 50 * time.Millisecond
	contentionMemory = time.Minute
)

var errMayHaveTimedOut = errors.New("a call outlasted the batch's lock timeout, and may have suppressed its error")

// contention chooses the lock timeout for the batches of one handler. It is not safe for concurrent use.
type contention struct {
	until   time.Time
	timeout time.Duration
}

// lockTimeout returns the timeout for the next batch, or 0 for none. A function for many messages can lock its rows in order, and
// may be slow, so it has no timeout by default.
func (c *contention) lockTimeout(now time.Time, collects bool) time.Duration {
	switch {
	case now.Before(c.until) && c.timeout < longLockTimeout:
		return c.timeout
	case collects:
		return 0
	default:
		return longLockTimeout
	}
}

func (c *contention) noteConflict(now time.Time) {
	if !now.Before(c.until) {
		c.timeout = shortLockTimeout
	}

	c.until = now.Add(contentionMemory)
}

// noteTooShort records that a function for many messages has outlasted a timeout, as it may do in every batch.
func (c *contention) noteTooShort(timeout time.Duration) { c.timeout = max(c.timeout, 2*timeout) }

// limitLockWaits sets the lock timeout of a batch.
func (t *transaction) limitLockWaits(ctx context.Context, timeout time.Duration) (err error) {
	if limiter, ok := t.p.DB.Engine.(batchLimiter); ok && timeout > 0 {
		t.lockTimeout, err = limiter.SetLockTimeout(ctx, t.tx, timeout)
	}

	return err
}

// withinLockTimeout calls a function that runs the user's code, and fails if the lock timeout may have expired meanwhile.
func (t *transaction) withinLockTimeout(fn func() error) error {
	start := time.Now()

	err := fn()
	if err == nil && t.lockTimeout > 0 && time.Since(start) >= t.lockTimeout {
		return errMayHaveTimedOut
	}

	return err
}

// checkBeforeCommit is the last check of a transaction. Under a lock timeout it also runs deferred triggers, because timing them in
// the commit would be too late.
func (t *transaction) checkBeforeCommit(ctx context.Context, w *Work) error {
	limiter, ok := t.p.DB.Engine.(batchLimiter)
	if !ok || t.lockTimeout == 0 {
		return t.check(ctx, w, t.tx.Batch)
	}

	if err := w.result.Tx.Check(); err != nil {
		return err
	}

	return t.withinLockTimeout(func() error {
		open, err := limiter.RunDeferred(ctx, t.tx)
		if err == nil && !open {
			return sql.ErrTxDone
		}

		return err
	})
}
