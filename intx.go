package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
)

// InTx runs fn in a transaction that is committed together with the record of the event. A handler that calls it once,
// as its last step, works the same under [Inbox.Middleware] and under [Inbox.Subscriber].
//
// Under [Inbox.Middleware], fn runs in the middleware's transaction, in a savepoint. If fn returns an error or panics,
// only its own writes are rolled back. The handler can continue, or return the error to undo everything. However, a
// statement that is interrupted by a context deadline aborts the whole transaction. So does a deadlock on MySQL. The
// attempt then fails or is repeated, even if the handler ignores the error.
//
// For a message from [Inbox.Subscriber] without the middleware, InTx begins a transaction of its own, which also
// completes the message. No transaction is open before or after it, so make slow calls before InTx. Once InTx returns
// nil the message is finished, whatever the handler returns, and a second InTx is an error. If the event was already
// processed, InTx returns nil without calling fn. If the worker has lost the message, it returns [ErrLeaseLost]. As
// with handlers, fn is called again after a serialization failure or a deadlock.
//
// Calls may be nested. In an open transaction, the calls of several goroutines run one at a time. If fn sends no
// statement for a second while another call waits, the inbox may repeat the handler, and then allows pauses of up to
// 30 s; a longer pause can fail the attempt. So fn must not wait for another goroutine's InTx. Cancelling ctx does not
// end the transaction. InTx returns an error if fn is nil or ctx does not belong to an inbox's handler.
func InTx(ctx context.Context, fn func(tx *sql.Tx) error) error {
	if fn == nil {
		return errors.New("inbox: InTx: function is nil")
	}

	if member := openTx(ctx); member != nil {
		attempt.From(ctx).Step.NoteWrite() // otherwise a rollback would lose the writes of a step of Once for good

		return member.InSavepoint(fn)
	}

	return completeInTx(ctx, func(member *process.Member) error { return fn(member.SQL()) })
}

// completeInTx serves a handler that has no open transaction. It begins a transaction, calls fn, and completes the
// context's stored message in that transaction.
func completeInTx(ctx context.Context, fn func(member *process.Member) error) error {
	position := attempt.From(ctx)

	// Without an attempt, ctx belongs to no message of an inbox. With a call, ctx has had a transaction, which has
	// ended or which WithoutTx hides, so a second transaction must not begin.
	if position.Attempt == nil || position.Call != nil {
		return fmt.Errorf("inbox: %w", errNoTx)
	}

	return position.Attempt.Source.RunInTx(ctx, func(m attempt.Member) error { return fn(m.(*process.Member)) })
}
