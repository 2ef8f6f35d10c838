package batch

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/pool/session"
)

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

// maxHold is the total time in handlers after which a batch is stopped, because its handlers are far slower than
// predicted. A batch continues if most of its handlers have already run.
const maxHold = time.Second

var errOversized = errors.New("the batch would take too long or have too many subtransactions")

// isOversized reports whether another handler would take the batch beyond its limits.
func (r *batch) isOversized() bool {
	if r.batches.limiter != nil && r.Session.SavepointCount()+r.usage.subtransactions > maxSubtransactions {
		return true
	}

	mostHaveYetToRun := 2*r.usage.calls < len(r.Members)-1

	return r.usage.inHandlers > maxHold && mostHaveYetToRun
}
