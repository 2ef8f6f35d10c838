package attempt

import (
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Change is a transition of a [State].
type Change interface {
	apply(s State) (State, error)
}

// The reasons why a transaction cannot be opened.
var (
	ErrSecondInTx = errors.New("a second InTx cannot write, because the first completes the event: use one InTx, or Inbox.Middleware")
	ErrNotHandler = errors.New("InTx was called outside the handler, and would complete the event without it: " +
		"move the call into the handler, or write through Inbox.DB with inbox.WithoutTx")
	ErrPreempted = errors.New("an InTx outside Inbox.Middleware has completed the event before its handler ran: " +
		"add the middleware that calls InTx after Inbox.Middleware")
)

// ErrIllegal is returned for a change that is impossible in the current state.
var ErrIllegal = errors.New("illegal change of an attempt")

func refuse(s State, c Change) (State, error) {
	return s, fmt.Errorf("%w: %T in stage %d", ErrIllegal, c, s.Stage)
}

// Entered records that the message has passed the middlewares in front of the inbox.
type Entered struct{}

func (Entered) apply(s State) (State, error) {
	s.Entered = true

	return s, nil
}

// Called starts a call of the handler. The result and the verdict of an earlier call no longer count.
type Called struct{}

func (Called) apply(s State) (State, error) {
	s.Call = Call{}

	return s.resumed(), nil
}

func (s State) resumed() State {
	if s.Stage == Skipped {
		s.Stage = Handling
	}

	return s
}

// opened starts a transaction that completes the event. Only the handler may do so, and only once at a time.
type opened struct{ by Opener }

func (c opened) apply(s State) (State, error) {
	switch {
	case s.Partial != nil:
		return s, s.Partial
	case c.by == InTx && (s.Wrapped || s.UnderMiddleware):
		return s, ErrNotHandler
	case c.by == InTx && (s.Open != Nobody || s.Call.Completed):
		return s, ErrSecondInTx
	case s.Open != Nobody:
		return s, fmt.Errorf("%w: the message's handler is already running", store.ErrInFlight)
	case c.by == Middleware && s.CommittedBy == InTx:
		return s, ErrPreempted
	case c.by == Middleware:
		s.UnderMiddleware, s.Call = true, Call{}
	}

	s.Open = c.by

	return s.resumed(), nil
}

// Result is how a transaction has ended.
type Result struct {
	Ending    Ending
	Err       error // if RolledBack
	Publishes bool  // outputs are published next
	Collides  bool  // if Known: the record has another payload
}

// Ending is the kind of a [Result].
type Ending uint8

// The endings of a transaction.
const (
	RolledBack Ending = iota
	Committed         // with the handler's writes
	Known             // the event was on record, so the handler was not called
	Ignored           // the handler has returned ErrSkip
	Refused           // an earlier message of the ordering key has failed or is stored, so the handler was not called
)

// closed ends the running transaction.
type closed struct{ Result }

func (c closed) apply(s State) (State, error) {
	by := s.Open
	if by == Nobody {
		return refuse(s, c)
	}

	s.Open = Nobody

	switch {
	case c.Ending == Refused:
		return s, nil
	case c.Ending == RolledBack && by == InTx: // the handler may still recover
		return ErrorNoted{c.Err}.apply(s)
	case c.Ending == RolledBack:
		return Failed{Err: c.Err, Reported: true}.apply(s)
	case c.Ending == Committed:
		s.CommittedBy = by
	}

	s.Call.Completed, s.Collides = c.Ending != Ignored, c.Collides

	switch {
	case s.Stage == Deleted, s.Stage == Settled:
	case c.Ending == Ignored:
		s.Stage = Skipped
	case c.Publishes:
		s.Stage = Publishing
	default:
		s.Stage = Processed
	}

	return s, nil
}

// Deleting precedes the commit of a transaction that deletes the stored message.
type Deleting struct{}

func (c Deleting) apply(s State) (State, error) {
	if s.Open == Nobody || !s.Claim.IsLeased() {
		return refuse(s, c)
	}

	s.Stage = Deleted

	return s, nil
}

// DeletionFailed follows [Deleting] if the transaction has failed.
type DeletionFailed struct{}

func (c DeletionFailed) apply(s State) (State, error) {
	if s.Stage != Deleted {
		return refuse(s, c)
	}

	s.Stage = Handling

	return s, nil
}

// Failed records the error that a call of the handler has returned.
type Failed struct {
	Err      error
	Reported bool // to the Failed hook
}

func (c Failed) apply(s State) (State, error) {
	s.Call.Failed, s.Reported = true, s.Reported || c.Reported

	return ErrorNoted{c.Err}.apply(s)
}

// ErrorNoted records an error from which the handler may recover. It becomes the message's last error after a nack.
type ErrorNoted struct{ Err error }

func (c ErrorNoted) apply(s State) (State, error) {
	// An open circuit breaker does not excuse the failure of an earlier call, which may have opened it.
	if err := identity.Usable(c.Err); err != nil && (s.Err == nil || !store.IsBreakerOpen(err)) {
		s.Err = err
	}

	return s, nil
}

// Judged records the handler's verdict, and the error that it is going to return, if any.
type Judged struct {
	Verdict Verdict
	Err     error
}

func (c Judged) apply(s State) (State, error) {
	s.Call.Verdict = c.Verdict

	return ErrorNoted{c.Err}.apply(s)
}

// Deferred records that an inner inbox will call the handler in a later attempt. This attempt must leave no record, which
// would make that attempt a duplicate.
type Deferred struct{}

func (Deferred) apply(s State) (State, error) {
	s.Call.Deferred = true

	return s, nil
}

// Held records that the message's ordering key is held. The attempt does not count, whatever the handler answers.
type Held struct{}

func (Held) apply(s State) (State, error) {
	s.Held = true

	return s, nil
}

// PartlyCommitted records that a failed handler has committed a part of its work. No further transaction may repeat that part,
// and the message becomes a dead letter.
type PartlyCommitted struct{ Err error }

func (c PartlyCommitted) apply(s State) (State, error) {
	s.Partial = c.Err

	return ErrorNoted(c).apply(s)
}

// Skip finishes the message without an effect, unless a transaction has completed it or its lease is lost.
type Skip struct{}

func (Skip) apply(s State) (State, error) {
	if s.Stage == Handling {
		s.Stage = Skipped
	}

	return s, nil
}

// Published records the result of publishing the messages that inbox.Publisher has kept.
type Published struct{ Err error }

func (c Published) apply(s State) (State, error) {
	s.Unsent = c.Err != nil

	return ErrorNoted(c).apply(s)
}

// OutputsDropped finishes a processed event whose handler can no longer publish its outputs.
type OutputsDropped struct{}

func (c OutputsDropped) apply(s State) (State, error) {
	if !s.Claim.Unpublished || s.Stage == Settled {
		return refuse(s, c)
	}

	s.Stage = Processed

	return s, nil
}

// Stored records the result of storing a message that came straight from the broker.
type Stored struct {
	Claim    Claim // leased, or still unstored if the event was on record
	Collides bool
}

func (c Stored) apply(s State) (State, error) {
	if s.Claim.Kind != Unstored {
		return refuse(s, c)
	}

	s.Claim, s.Collides = c.Claim, c.Collides

	return s, nil
}

// LeaseLost records that another worker may have the message. An event that is complete cannot be lost.
type LeaseLost struct{}

func (c LeaseLost) apply(s State) (State, error) {
	if !s.Stage.IsActive() || !s.Claim.IsLeased() {
		return refuse(s, c)
	}

	s.Stage = Lost

	return s, nil
}

// settled ends the attempt.
type settled struct{}

func (c settled) apply(s State) (State, error) {
	if s.Stage == Settled {
		return refuse(s, c)
	}

	if s.Stage != Deleted { // which still tells the renewal of leases that the row is gone
		s.Stage = Settled
	}

	return s, nil
}
