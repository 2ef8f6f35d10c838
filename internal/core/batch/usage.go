package batch

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/pool/session"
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

// measure calls run, which runs one handler in the session s, and adds the call to u.
func (b *Batches) measure(u *usage, s *session.Session, run func() error) error {
	savepoints, start := s.SavepointCount(), time.Now()

	u.calls++
	err := run()
	took := time.Since(start)
	u.inHandlers += took

	if u.calls == 1 || took < u.fastestCall {
		u.fastestCall = took
	}

	if _, limited := b.p.DB.Engine.(batchLimiter); limited {
		u.subtransactions = max(u.subtransactions, s.SavepointCount()-savepoints)
	}

	return err
}

// meterAlone makes a call measure its handler whenever it runs alone. The result has the usage of the latest such run.
func (b *Batches) meterAlone(c *process.Call) *usage {
	used, run := new(usage), c.Run

	c.Run = func(ctx context.Context, tx *process.Tx) (outputs []*message.Message, err error) {
		if tx.StoreTx().Batch { // the batch measures its members
			return run(ctx, tx)
		}

		*used = usage{}
		err = b.measure(used, tx.Transaction().Session, func() (err error) {
			outputs, err = run(ctx, tx)

			return err
		})

		return outputs, err
	}

	return used
}

// isOversized reports whether another handler would take the batch beyond its limits.
func (r *batch) isOversized() bool {
	_, limited := r.batches.p.DB.Engine.(batchLimiter)

	return limited && r.Session.SavepointCount()+r.usage.subtransactions > maxSubtransactions ||
		r.usage.inHandlers > maxHold && 2*r.usage.calls < len(r.Members)-1
}
