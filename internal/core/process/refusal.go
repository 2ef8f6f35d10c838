package process

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/refuse"
)

// This file applies package refuse to a handler's calls.

// Refuse fails the running handler's attempt, and returns the error for the handler. It returns nil if the program has
// waived the refusal, if the handler has returned, or if the refusal would lose the event.
func (m *Member) Refuse(mistake advice.Mistake) error {
	if !m.Open() {
		return nil
	}

	if m.Call.mayNotReturn() && refuse.Tolerate(m.transaction.p.Advice, mistake, m.Call.Event.Event) {
		m.transaction.Session.GuardStatements() // a repetition that only adds the guards would do this work twice

		return nil
	}

	refusal := refuse.InAttempt(m.transaction.p.Advice, mistake, m.Call.Event.Event)
	if refusal == nil {
		return nil
	}

	m.refusal.CompareAndSwap(nil, refusal)
	m.transaction.Session.Fail(refusal) // a handler that ignores the error gets no further

	return refusal
}

// Refuse implements [bypass.Event].
func (t *Transaction) Refuse(mistake advice.Mistake) error {
	m := t.running.Load()
	if m == nil {
		return nil
	}

	return m.Refuse(mistake)
}

// MayNotReturn implements [bypass.Event].
func (t *Transaction) MayNotReturn() bool {
	m := t.running.Load()

	return m != nil && m.Open() && m.Call.mayNotReturn()
}

// mayNotReturn reports whether the subscriber would drop a refused event, at its nack or at the restart that brings the
// fix. A GoChannel does not count, because it stands in for the broker in a service's tests.
func (c *Call) mayNotReturn() bool {
	forgets := msgstate.ForgettingOf(c.Context)

	return forgets != msgstate.Never && forgets != msgstate.InProcess && !c.IsDispatched()
}

// IsRefused reports whether the inbox has refused something in the handler's call.
func (m *Member) IsRefused() bool { return m.refusal.Load() != nil }

// overrule returns the result of a handler that has returned err, which a refusal turns into a failure.
func (m *Member) overrule(err error) error {
	refusal := m.refusal.Load()
	if refusal == nil {
		return err
	}

	if errors.Is(err, ErrSkip) {
		err = nil
	}

	return refusal.Overrule(err)
}

// runAfterPause runs a call. If the event's last call was refused, it first waits for the end of that pause.
func (p *Processor) runAfterPause(c *Call) attempt.Result {
	if p.Pauses.Has(c.Event.Key) {
		if err := p.awaitPause(c); err != nil {
			return attempt.Failure(err)
		}
	}

	result := c.Scheduler.Run(c)
	p.Pauses.Note(c.Event.Key, result.Err)

	return result
}

// awaitPause waits without a connection, until the end of the delivery or of its subscription. A subscriber of the inbox
// has a backoff instead, and a call inside another handler would keep that handler's connection.
func (p *Processor) awaitPause(c *Call) error {
	ctx, cancel := context.WithCancel(c.Context)
	defer cancel()
	defer context.AfterFunc(msgstate.SubscriptionOf(c.Context), cancel)()

	if c.IsDispatched() || c.isNested() {
		cancel()
	}

	c.Queued.Start()
	defer c.Queued.Stop()

	return p.Pauses.Await(ctx, c.Event.Key)
}
