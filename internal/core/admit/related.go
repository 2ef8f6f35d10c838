package admit

import (
	"cmp"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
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
