package process

import (
	"context"
	"errors"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// maxHold stops a batch whose handlers are far slower than predicted, unless most of them have run.
const maxHold = time.Second

var errOversized = errors.New("the batch would take too long or have too many subtransactions")

// batchLimiter is an engine that detects deadlocks late, and on which many subtransactions are expensive. Its claims apply
// [store.Tx].LockTimeout.
type batchLimiter interface {
	// RunDeferred runs the triggers that would otherwise run in the commit, and reports whether the claims still stand.
	RunDeferred(ctx context.Context, tx *store.Tx) (open bool, err error)
}

// usage is what the handlers of a transaction have consumed.
type usage struct {
	calls           int
	inHandlers      time.Duration
	fastestCall     time.Duration
	subtransactions int // the most in one call
}

// runMetered calls the function of a claimed event, unless that would take a batch beyond its limits.
func (t *transaction) runMetered(ctx context.Context, w *Work) error {
	if w.batches == nil {
		return t.run(ctx, w)
	}

	_, limited := t.p.DB.Engine.(batchLimiter)
	savepoints := t.session.SavepointCount()

	if limited && savepoints+t.usage.subtransactions > maxSubtransactions || t.usage.inHandlers > maxHold && 2*t.usage.calls < len(t.works)-1 {
		return errOversized
	}

	t.usage.calls++
	start := time.Now()
	err := t.withinLockTimeout(func() error { return t.run(ctx, w) })
	took := time.Since(start)
	t.usage.inHandlers += took

	if t.usage.calls == 1 || took < t.usage.fastestCall {
		t.usage.fastestCall = took
	}

	if limited {
		t.usage.subtransactions = max(t.usage.subtransactions, t.session.SavepointCount()-savepoints)
	}

	return err
}
