package admit

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/claims"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/core/process"
)

// InTx returns the call for an inbox.InTx that completes a dispatched message, and the attempt's state before the call.
// The caller sets Run, and must pass the call to [process.Processor.Process].
func InTx(
	ctx context.Context, a *attempt.Attempt, msg *message.Message, s process.Scheduler,
) (*process.Call, attempt.State, error) {
	c := &process.Call{
		Attempt:   a,
		Context:   ctx,
		Message:   msg,
		InTx:      true,
		Nested:    isNested(attempt.From(ctx)),
		Scheduler: s,
		Ticket:    ordering.Unordered,
	}
	state, err := begin(c, attempt.InTx)

	return c, state, err
}

// begin reserves the attempt's transaction for a call, and returns the attempt's state. It chooses the call's claimer,
// and wraps its scheduler if the message is already complete or the handler has a timeout.
func begin(c *process.Call, by attempt.Opener) (attempt.State, error) {
	state, err := c.Begin(by)
	if err != nil {
		return state, fmt.Errorf("inbox: event %s: %w", c.Event.Event, err)
	}

	c.Claimer = claims.For(c.Attempt, state.Claim)

	// An earlier call of this attempt, for example under Retry, may have committed and deleted the stored message.
	if state.Stage == attempt.Deleted {
		c.Scheduler = completed{c.Scheduler}
	} else if c.Watchdog != nil {
		c.Scheduler = watched{c.Scheduler}
	}

	return state, nil
}

// completed is the scheduler for a stored message that an earlier call has completed and deleted.
type completed struct{ process.Scheduler }

// Run implements [process.Scheduler].
func (completed) Run(*process.Call) attempt.Result { return attempt.Result{Outcome: attempt.Duplicate} }
