package store

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// Work is repeated at two levels. [DB.Retry] repeats a transaction that has conflicted with another transaction.
// Around it, [Outages.Hold] (hold.go) repeats work that has failed because the database was unavailable.

// Retry runs a transaction, and repeats it after conflicts up to Settings.MaxRetries times. Before each retry it passes
// the error to beforeRetry, which may be nil. No transaction is open during the pauses.
func (db *DB) Retry(transaction func() error, beforeRetry func(error)) error {
	pause := RetryPause

	for retry := 0; ; retry++ {
		err := transaction()
		if err != nil {
			// Warn if the error's code is unreadable. DB.explain does that only for the inbox's own statements.
			db.checkErrorCode(err)
		}

		transient := db.IsConflict(err) || errors.Is(err, errRerouted)
		if !transient || retry == cmp.Or(db.Settings.MaxRetries, maxRetries) {
			return err
		}

		if beforeRetry != nil {
			beforeRetry(err)
		}

		time.Sleep(rand.N(pause))

		pause = min(2*pause, maxRetryPause)
	}
}

// After a conflict, a transaction pauses for a random time, so that it does not meet the other transaction again. The
// longest pause grows from RetryPause to maxRetryPause ("full jitter",
// https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/).
const (
	RetryPause    = 2 * time.Millisecond
	maxRetryPause = 100 * time.Millisecond

	// maxRetries is the default for Settings.MaxRetries. Two conflicting transactions need far fewer retries.
	maxRetries = 10
)

// IsConflict reports whether err is a deadlock or a serialization failure, which a new transaction may avoid.
func (db *DB) IsConflict(err error) bool {
	return err != nil && db.Engine.ClassifyError(err) == Conflict && !errors.Is(err, ErrInFlight)
}

// Sleep returns after d, or when ctx ends.
func Sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
