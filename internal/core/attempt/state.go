package attempt

import (
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// State is everything that is known about an attempt.
type State struct {
	Stage Stage
	Claim Claim

	// Wrapped is set for a handler of Inbox.WrapHandler, which opens its own transaction behind the router's middlewares.
	Wrapped bool
	// Entered is set once the message has reached the inbox's middleware or RecordErrors.
	Entered bool
	// UnderMiddleware is set once the inbox's middleware has opened a transaction for the attempt.
	UnderMiddleware bool

	Open        Opener // has a transaction running
	CommittedBy Opener // has committed the event's effects in this attempt
	Collides    bool   // the event is on record with another payload
	Held        bool   // the message has to be stored behind earlier messages of its ordering key
	Unsent      bool   // the event is committed, but its kept messages could not be published

	Err      error // the last error that the inbox saw
	Reported bool  // the Failed hook has been called
	Call     Call

	Partial error // see NotePartialCommit
}

// Call is the part of the state that belongs to one call of the handler. Watermill's Retry makes several calls in one attempt.
type Call struct {
	Failed    bool // the handler has returned an error
	Completed bool // a transaction has completed the event, or has found it complete
	Verdict   Verdict
}

// Verdict is a handler's request for the case that its call fails.
type Verdict struct {
	Reject   bool
	Postpone bool
	Delay    time.Duration // with Postpone; 0 means the usual backoff
}

// Stage is the progress of an attempt:
//
//	from                   by                                                to
//	Handling               a commit                                          Processed
//	Handling               a commit of outputs, which are published next     Publishing
//	Handling               a transaction that deletes the stored message     Deleted
//	Deleted                the failure of that transaction                   Handling
//	Handling               ErrSkip                                           Skipped
//	Skipped                another call of the handler or of InTx            Handling
//	Handling, Skipped      the end of the lease                              Lost
//	any but Deleted        an ack, a nack or the handler's timeout           Settled
type Stage uint8

// The stages of an attempt.
const (
	Handling Stage = iota
	Skipped
	Processed
	Publishing
	Deleted
	Lost
	Settled
)

// IsActive reports whether the handler can still complete the event.
func (s Stage) IsActive() bool { return s == Handling || s == Skipped }

// Opener is the code that opens an attempt's transaction.
type Opener uint8

// The openers of a transaction.
const (
	Nobody Opener = iota
	Middleware
	InTx
)

// Claim says how a transaction claims the event.
type Claim struct {
	Kind       Kind
	UnlessHeld store.OrderingKey // of an unstored message, which must not overtake the stored messages of this key

	// ForeignLease is the lease under which an inbox with another connection pool has dispatched this event, or nil. That
	// inbox may use the same tables.
	ForeignLease *store.Token

	// The remaining fields describe a leased message.
	Token       store.Token
	Ordered     bool // completing the message makes another message due, so the transaction cannot delete it
	Unpublished bool // the event is already processed, and only its outputs remain to be published
	WasRefused  bool // by the broker, when the previous attempt published the outputs
	Retries     int  // the attempts that counted before this attempt
}

// Kind is the way in which a message has reached its handler.
type Kind uint8

// The kinds of claims.
const (
	Plain    Kind = iota // from the broker's own subscriber, which redelivers it after a failure
	Unstored             // from the broker through an inbox subscriber, which stores it after a failure
	Leased               // from the inbox's table
)

// IsLeased reports whether the transaction completes a stored message.
func (c Claim) IsLeased() bool { return c.Kind == Leased }

// Number returns the number of the attempt, starting at 1.
func (c Claim) Number() int { return c.Retries + 1 }
