package process

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Work is an event to be processed.
type Work struct {
	store.Event
	Attempt        *attempt.Attempt
	Claim          attempt.Claim
	Message        *message.Message
	Context        context.Context // has the values for Run; its end stops the waiting for a transaction, but not the transaction
	Nested         bool            // the message comes from inside another handler
	MayHaveOutputs bool            // the handler has a topic for the messages that it returns
	InTx           bool            // Run is a part of a handler. It may complete what cannot be repeated, so the end of Context does not end the waiting
	// OtherInboxClaim is the claim of an inbox with another connection pool, which may have stored this very message in the same
	// tables.
	OtherInboxClaim attempt.Claim
	Ticket          *ordering.Ticket // ordering.Unordered, unless messages of one ordering key are in flight together

	// Run is called in the transaction that has claimed the event, and again after a failure. It returns the messages
	// to publish after the commit.
	Run func(ctx context.Context, t *Tx) (outputs []*message.Message, err error)

	consumer    *consumer
	result      Result       // of the last attempt
	record      store.Record // of a Duplicate
	ownsFormer  bool         // see claimWithFormer
	transaction *transaction // of the last attempt
	wrote       bool         // its function may have written something, in a batch; guarded by the mutex of its transaction
	guarded     bool         // see adapt
	batches     *Batches     // or nil

	isolation        sql.IsolationLevel // see adapt
	isolationIsFinal bool
	interrupts       []context.CancelCauseFunc // see Tx.Interruptible
}

// Collides reports whether an event that is a Duplicate or Stored is on record with another payload.
func (w *Work) Collides() bool {
	return !w.OtherInboxClaim.IsLeased() && w.Fingerprint.Differs(w.record.Fingerprint)
}

// Result is the outcome of processing an event.
type Result struct {
	State   State
	Err     error              // if Failed, Skipped or Held
	Outputs []*message.Message // to publish: returned by Run if Processed, read from the record of a Duplicate
	Kept    []wire.Publication // to publish before Outputs: given to inbox.Publisher, or read from the record of a Duplicate
	Tx      *Tx                // the committed transaction, if Processed
}

// Publishes reports whether the event has messages to publish.
func (r Result) Publishes() bool { return len(r.Outputs) > 0 || len(r.Kept) > 0 }

// IsZero reports whether there is no result yet.
func (r Result) IsZero() bool { return r.State == unclaimed }

// State is how far an event has come.
type State uint8

// The states of an event. After a failed attempt, a claimed event is unclaimed again; all other moves are in one direction.
const (
	unclaimed State = iota // to be claimed
	claimed                // by a transaction that is under way
	Processed              // Run has succeeded, and its transaction is committed
	Duplicate              // it had been processed before
	Stored                 // it is stored and unfinished: the queue will handle it
	Held                   // its ordering key is held, so its subscriber has to store it
	Skipped                // Run has returned ErrSkip, and nothing is on record
	Refused                // its predecessor has failed, or has taken too long
	Failed                 // Run or the database has failed
)

// Summarize returns the part of a result that the event's attempt records.
func (w *Work) Summarize(r Result) attempt.Result {
	summary := attempt.Result{Ending: attempt.RolledBack, Err: r.Err, Publishes: r.Publishes()}

	switch r.State {
	case Processed:
		summary.Ending = attempt.Committed
	case Duplicate, Stored:
		summary.Ending, summary.Collides = attempt.Known, w.Collides()
	case Skipped:
		summary.Ending = attempt.Ignored
	case Refused, Held:
		summary.Ending = attempt.Refused
	}

	return summary
}

// Wrap returns an error that says what failed for which event. If a timeout of the inbox has caused it, the error names
// that.
func (w *Work) Wrap(ctx context.Context, doing string, err error) error {
	switch cause := context.Cause(ctx); {
	case cause == nil:
	case errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, store.ErrPoolInUse):
		err = cause // which says the same and more
	default:
		err = fmt.Errorf("%w: %w", cause, err)
	}

	return fmt.Errorf("inbox: %s event %s: %w", doing, w.Event.Event, err)
}

// IsNested reports whether ctx comes from a handler call, in any inbox.
func IsNested(ctx context.Context) bool {
	return attempt.From(ctx).Origin(func(p *attempt.Position) bool { return p.Call != nil }) != nil
}
