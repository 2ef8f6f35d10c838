package admit

import (
	"cmp"
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/claims"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/store"
)

// admitRelated admits a message whose context already carries an attempt, because an inbox's subscriber has dispatched
// the message or it comes from a handler. If both results are nil, the handler must not run, and the subscriber stores
// or nacks the message.
func (a *Admission) admitRelated(c *process.Call, position *attempt.Position) (_ *process.Call, err error) {
	c.Nested = isNested(position)

	c.Attempt, err = a.findAttempt(c, position)
	if err != nil {
		return nil, err
	}

	// If the ordering key is held, the subscriber stores the whole message, so no part of it may run now.
	if whole := cmp.Or(c.Whole, c.Attempt); whole.State().Held {
		return nil, nil
	}

	if !c.Nested && !c.Scheduler.AwaitTurn(c) { // the outer handler of a nested call keeps the order
		return nil, nil
	}

	if _, err := begin(c, attempt.Middleware); err != nil {
		return nil, err
	}

	return c, nil
}

// findAttempt returns the attempt for a message. There are four cases:
//
//   - A subscriber of this inbox has dispatched the event: the dispatched attempt.
//   - Another inbox has dispatched it: a new attempt that knows that inbox's lease, if any.
//   - A middleware has split it from a message that this inbox has dispatched: a new attempt that keeps the order of
//     the whole message.
//   - Otherwise, as for another event from inside a handler: a new attempt with an empty claim.
func (a *Admission) findAttempt(c *process.Call, position *attempt.Position) (_ *attempt.Attempt, err error) {
	var origin *attempt.Attempt // the dispatched attempt from which the message comes, or nil
	if p := position.Origin(func(p *attempt.Position) bool { return p.Attempt.IsDispatched() }); p != nil {
		origin = p.Attempt
	}

	setup := attempt.Setup{DB: a.DB}
	isOwn := origin != nil && origin.DB.Same(a.DB)

	if isOwn && origin.Source.HasMessage(c.Message) {
		setup.Event = origin.Event
		origin.Source.CheckIdentity(c.Message)
	} else {
		setup.Event, err = a.Identify(c.Message)
		if err != nil {
			return nil, err
		}
	}

	if running := RunningCall(position, a.DB); running != nil && running.Attempt.Event.Key == setup.Event.Key {
		// A second claim would wait for ever.
		return nil, fmt.Errorf("inbox: %w: a copy of event %s is being handled inside its own handler",
			store.ErrInFlight, setup.Event)
	}

	// around is the dispatched attempt inside which this call runs. It equals origin, or is nil if the message has
	// since passed through an in-memory Pub/Sub.
	around, isInside := position.Dispatched()
	// A part split from the dispatched message is also inside its attempt, and so is that message in another inbox.
	if isInside {
		around.Source.NoteTransactional()
		setup.Watchdog = around.Watchdog
	}

	var claim attempt.Claim

	sameEvent := origin != nil && origin.Event.Key == setup.Event.Key
	switch {
	case sameEvent && isOwn: // also if an outer middleware has replaced the message
		return origin, nil
	case sameEvent: // another inbox has dispatched this event
		if foreign := origin.State().Claim; foreign.IsLeased() {
			claim.ForeignLease = &foreign.Token
		}
	case isInside && isOwn && !c.Nested: // a part keeps the order of the whole message
		setup.Whole = around
		claim.UnlessHeld = around.State().Claim.UnlessHeld
	}

	return attempt.New(setup, attempt.State{Claim: claim}), nil
}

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

// begin reserves the attempt's transaction for a call, and attaches the features that the attempt needs.
func begin(c *process.Call, by attempt.Opener) (attempt.State, error) {
	state, err := c.Begin(by)
	if err != nil {
		return state, fmt.Errorf("inbox: event %s: %w", c.Event.Event, err)
	}

	c.Claimer = claims.For(c.Attempt, state.Claim)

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

// watched is a scheduler that pauses the attempt's watchdog except while the user's code runs. If the inbox repeats a
// run, the time of the earlier run does not count. A run that outlasts the watchdog fails, whatever it returns.
type watched struct{ process.Scheduler }

// Run implements [process.Scheduler].
func (w watched) Run(c *process.Call) attempt.Result {
	dog := c.Watchdog
	run := c.Run

	left := dog.Pause()
	defer dog.Resume()

	c.Run = func(ctx context.Context, member *process.Member) (outputs []*message.Message, err error) {
		dog.ResumeWith(left)

		defer func() {
			dog.Pause()

			if late := dog.Err(); late != nil {
				err = late
			}
		}()

		return run(ctx, member)
	}

	return w.Scheduler.Run(c)
}

// isNested reports whether a context comes from a handler call, in any inbox.
func isNested(position *attempt.Position) bool {
	return position.Origin(func(p *attempt.Position) bool { return p.Call != nil }) != nil
}

// RunningCall returns the position of the innermost handler that is running in a transaction of db, and from which a
// context comes. It returns nil if there is no such handler.
func RunningCall(position *attempt.Position, db *store.DB) *attempt.Position {
	return position.Origin(func(p *attempt.Position) bool {
		return p.Call != nil && p.Call.Open() && p.Attempt.DB.Same(db)
	})
}

// IsAdmitted reports whether the handler that has got msg is already running in a transaction of this inbox. That
// happens if both the router and the handler have the middleware.
func (a *Admission) IsAdmitted(msg *message.Message) bool {
	running := RunningCall(attempt.From(msg.Context()), a.DB)

	return running != nil && running.Message == msg
}

// PrecedesWrappedHandler reports whether a message is on its way to a handler of inbox.AddHandler, which opens its own
// transaction in db.
func PrecedesWrappedHandler(position *attempt.Position, db *store.DB) bool {
	p := position.Enclosing(func(p *attempt.Position) bool { return p.Attempt.DB.Same(db) })
	if p == nil {
		return false
	}

	beforeHandler := p.Call == nil && !p.Detached // Detached marks a context of inbox.WithoutTx
	if !beforeHandler {
		return false
	}

	return p.Attempt.State().Wrapped && p.Attempt.Member() == nil // Member is nil until the transaction is open
}
