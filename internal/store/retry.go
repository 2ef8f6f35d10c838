package store

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// Transactions that collided pause for a random time before they are repeated, so that they do not collide again. The
// longest pause grows from RetryPause to maxRetryPause ("full jitter",
// https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/).
const (
	RetryPause    = 2 * time.Millisecond
	maxRetryPause = 100 * time.Millisecond

	// maxRetries is how often a transaction is repeated. Two that always collide end up in order long before.
	maxRetries = 10
)

// Retry repeats a transaction after conflicts with others, up to maxRetries times. It calls beforeRetry, if not nil, with
// the error. No transaction is open during the pauses.
func (db *DB) Retry(transaction func() error, beforeRetry func(error)) error {
	pause := RetryPause

	for retry := 0; ; retry++ {
		err := transaction()
		if err != nil { // it may come from a statement of the handler
			db.checkErrorCode(err)
		}

		transient := errors.Is(err, errRerouted) || err != nil && db.Engine.ClassifyError(err) == Conflict && !errors.Is(err, ErrInFlight)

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

// Sleep returns after d, or when ctx ends.
func Sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
