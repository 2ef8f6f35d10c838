package process

import (
	"context"
	"time"
)

// A goroutine can outlive its handler on purpose, with a context from context.WithoutCancel. Its statements then wait
// for the commit, and use the pool. A goroutine whose context ends with the handler's context was abandoned instead:
// without the inbox, the ack would have stopped it, so its statements must not overwrite the handler's result.

// lentContext is the context that a handler has got. It is empty in inbox.InTx.
type lentContext struct {
	context.Context

	cancel context.CancelCauseFunc
}

// EndsWith implements [session.Handler].
func (m *Member) EndsWith(ctx context.Context) bool {
	own := m.lent.Context
	if own == nil {
		own = m.Call.Context
	}

	done := ctx.Done()

	return done != nil && (done == own.Done() || ctx.Err() != nil)
}

// AwaitCommit waits for the end of the transaction of a handler that has returned, and reports whether the handler's
// work is committed. It returns false if ctx ends first.
func (m *Member) AwaitCommit(ctx context.Context) bool {
	m.mu.Lock()
	abandoned := m.kept.abandoned
	m.mu.Unlock()

	if abandoned { // the user's code is still running, and may wait for the caller
		return false
	}

	select {
	case <-m.transaction.ended:
		return m.transaction.committed && m.HasSucceeded()
	case <-ctx.Done():
		return false
	}
}

// IsOutlivedBy reports whether ctx lasts beyond the context that [Member.CallHandler] has given to the handler. Only
// the end of that context shows this, so IsOutlivedBy ends it. The transaction must be committed.
func (m *Member) IsOutlivedBy(ctx context.Context) bool {
	if ctx.Done() == nil {
		return true
	}

	// An AfterCommit function may have captured the handler's context. It may also be the caller, so the wait is short.
	if len(m.afterCommitFuncs()) > 0 {
		select {
		case <-m.lent.Done():
		case <-ctx.Done():
			return false
		case <-time.After(m.DB().Timing.Turn):
		}
	}

	m.lent.cancel(nil) // returns when the derived contexts have ended too

	return ctx.Err() == nil
}
