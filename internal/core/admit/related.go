package admit

import (
	"cmp"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A message is related to an attempt if its context already carries that attempt. This happens in two ways:
//
//   - A subscriber of an inbox (AddHandler or Subscriber) has dispatched the message. It has created the attempt, and
//     will retry the message according to the attempt's state.
//   - The message comes from a handler, which has called another handler directly, or through an in-memory Pub/Sub that
//     passes contexts on. Such a call is nested.
//
// The attempt in the context may belong to another event or to another inbox. So this file decides whether the call
// continues that attempt or gets a new attempt.

// admitRelated completes the call c for a related message, whose context is at the given position. It finds the
// attempt, waits for the message's turn, and reserves the attempt's transaction. If both results are nil, the handler
// must not run, and the subscriber stores or nacks the message.
func (a *Admission) admitRelated(c *process.Call, position *attempt.Position) (_ *process.Call, err error) {
	c.Nested = isNested(position)

	c.Attempt, err = a.findAttempt(c, position)
	if err != nil {
		return nil, err
	}

	// An ordering key is occupied if a stored message of that key must be handled first. The subscriber then stores the
	// whole message behind it, so no part of the message may run now. c.Whole is nil unless the message is a part.
	whole := cmp.Or(c.Whole, c.Attempt)
	if whole.State().Occupied {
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

// findAttempt returns the attempt for a related message. The switch at its end has these cases:
//
//	the message                                                   its attempt
//	has the event that this inbox has dispatched                  the dispatched attempt
//	has the event that another inbox has dispatched               a new attempt that knows that inbox's lease
//	is a part of a message that this inbox has dispatched         a new attempt that keeps the whole message's order
//	is anything else, such as another event from a handler        a new attempt without a lease or an ordering key
//
// A part arises when a middleware in front of the inbox splits a message into several events.
func (a *Admission) findAttempt(c *process.Call, position *attempt.Position) (*attempt.Attempt, error) {
	dispatched := findDispatched(position)
	byThisInbox := dispatched != nil && dispatched.DB.Same(a.DB)

	event, err := a.findEvent(c.Message, dispatched, byThisInbox)
	if err != nil {
		return nil, err
	}

	if err := a.checkNotInOwnHandler(position, event); err != nil {
		return nil, err
	}

	setup := attempt.Setup{DB: a.DB, Event: event, Delay: msgstate.DelayOf(c.Message)}

	// A call that runs inside the dispatched attempt shares that attempt's timeout, even if the call gets an attempt of
	// its own. A message that has passed through an in-memory Pub/Sub is no longer inside the dispatched attempt.
	_, runsInDispatched := position.Dispatched()
	if runsInDispatched {
		dispatched.Source.NoteTransactional()
		setup.Watchdog = dispatched.Watchdog
	}

	isDispatchedEvent := dispatched != nil && dispatched.Event.Key == event.Key

	switch {
	case isDispatchedEvent && byThisInbox: // also if an outer middleware has replaced the message
		return dispatched, nil
	case isDispatchedEvent:
		return newAttemptForForeignEvent(setup, dispatched), nil
	case runsInDispatched && byThisInbox && !c.Nested:
		return newAttemptForPart(setup, dispatched), nil
	default:
		return attempt.New(setup, attempt.State{}), nil
	}
}

// findDispatched returns the nearest attempt that a subscriber of any inbox has dispatched and from which a context
// comes, or nil.
func findDispatched(position *attempt.Position) *attempt.Attempt {
	p := position.Origin(func(p *attempt.Position) bool { return p.Attempt.IsDispatched() })
	if p == nil {
		return nil
	}

	return p.Attempt
}

// findEvent returns the event of msg. A message that this inbox has dispatched keeps the event that its subscriber has
// identified. Any other message is identified now.
func (a *Admission) findEvent(
	msg *message.Message, dispatched *attempt.Attempt, byThisInbox bool,
) (store.Event, error) {
	if byThisInbox && dispatched.Source.HasMessage(msg) {
		dispatched.Source.CheckIdentity(msg)

		return dispatched.Event, nil
	}

	return a.Identify(msg)
}

// checkNotInOwnHandler returns an error if the context comes from the running handler of the same event. A second claim
// would wait for ever for that handler's transaction.
func (a *Admission) checkNotInOwnHandler(position *attempt.Position, event store.Event) error {
	running := RunningCall(position, a.DB)
	if running != nil && running.Attempt.Event.Key == event.Key {
		return fmt.Errorf("inbox: %w: a copy of event %s is being handled inside its own handler",
			store.ErrInFlight, event)
	}

	return nil
}

// newAttemptForForeignEvent returns the attempt for an event that another inbox has dispatched. If that inbox has a
// lease on the message, the attempt knows the lease, because both inboxes may use the same tables.
func newAttemptForForeignEvent(setup attempt.Setup, dispatched *attempt.Attempt) *attempt.Attempt {
	var claim attempt.Claim
	if foreign := dispatched.State().Claim; foreign.IsLeased() {
		claim.ForeignLease = &foreign.Token
	}

	return attempt.New(setup, attempt.State{Claim: claim})
}

// newAttemptForPart returns the attempt for a part that a middleware has split from a dispatched message. Like the
// whole message, the part must not overtake the stored messages of the ordering key.
func newAttemptForPart(setup attempt.Setup, whole *attempt.Attempt) *attempt.Attempt {
	setup.Whole = whole
	claim := attempt.Claim{UnlessOccupied: whole.State().Claim.UnlessOccupied}

	return attempt.New(setup, attempt.State{Claim: claim})
}
