package attempt

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
)

// Result says what has become of an event in one call of the middleware or of InTx.
type Result struct {
	Outcome  Outcome
	Err      error  // set if the outcome is Failed, Ignored or Occupied
	Member   Member // the event's part of the transaction; set if the outcome is Committed
	Collides bool   // the outcome is Duplicate or Stored, and the recorded event has another payload

	Saved   wire.Outputs       // the messages that are saved with the event, by this commit or an earlier commit
	Outputs []*message.Message // the returned messages that the router is to publish; a Failed call may have some too
}

// Failure returns the result of a call that has failed with err.
func Failure(err error) Result { return Result{Outcome: Failed, Err: err} }

// Publishes reports whether the event has messages to publish.
func (r *Result) Publishes() bool { return len(r.Outputs) > 0 || len(r.Saved.Kept) > 0 }

// Outcome is the fate of an event. Unclaimed and Claimed occur only while a transaction is open.
type Outcome uint8

// The outcomes of an event.
const (
	Unclaimed Outcome = iota // no transaction has claimed the event, or the claim was rolled back
	Claimed                  // an open transaction has claimed the event

	Committed // the handler has succeeded, and its transaction is committed
	Duplicate // the event was already processed
	Stored    // the event's message is in the queue, which will dispatch it
	Occupied  // a stored message occupies the ordering key, so the subscriber must store this message too
	Ignored   // the handler has returned ErrSkip, and nothing is recorded
	Refused   // the previous message of the ordering key has failed or has taken too long
	Failed    // the handler or the database has failed
)
