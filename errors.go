package inbox

import (
	"errors"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/admit"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// These errors are returned wrapped, so compare with [errors.Is].
var (
	// ErrNoEventID is returned for a message without an event id, see [WithEventID]. The handler is not called. With
	// [Inbox.AddHandler] or [Inbox.Subscriber], the message becomes a dead letter.
	ErrNoEventID = errors.New("message has no event id")

	// ErrNoConsumer is returned when the name of the consumer is empty: the middleware runs outside a [message.Router]
	// without [WithConsumer], or the function given to WithConsumer returned "".
	ErrNoConsumer = errors.New("message has no consumer")

	// ErrAlreadyAcked is returned for a message that was acked or nacked before it reached the middleware, for example
	// by Watermill's InstantAck. The inbox cannot keep its guarantees for such a message.
	ErrAlreadyAcked = admit.ErrAlreadyAcked

	// ErrRefused matches the error with which the inbox refuses a mistake that would lose events or repeat their
	// effects, at the start or in an attempt. The error's text contains the name of its entry in the manual.
	//
	// ErrRefused matches all [refusals] that [WithoutWarnings] can waive, including [ErrAlreadyAcked] from the
	// middleware. It also matches two refusals that cannot be waived: a consumer that another service runs in the
	// default table (shared-table), and a copy of the handled event that is published to its own topic (own-copy).
	//
	// It does not match [ErrNoEventID], [ErrTooOld], a statement after the handler's return, a misplaced [InTx], or an
	// event's first BeginTx with a stricter isolation level.
	//
	// [refusals]: https://github.com/watermill-inbox/inbox/blob/main/docs/warnings.md#refusals
	ErrRefused = advice.ErrRefused

	// ErrInFlight is returned when another transaction is still processing the same event after the connection's lock
	// timeout or statement timeout, and for a copy of an event that is handled inside the event's own handler. The
	// attempt fails without calling the handler.
	ErrInFlight = store.ErrInFlight

	// ErrLeaseLost is returned by [InTx] and the middleware when a stored message no longer belongs to this worker: its
	// lease has expired and another worker may have it, or the handler has already acked or nacked it. The attempt has
	// no effect. It is also the cause ([context.Cause]) of the handler's cancelled context.
	ErrLeaseLost = store.ErrLeaseLost

	// ErrSkip can be returned by a handler, optionally wrapped, to ignore an event. The transaction is rolled back,
	// returned messages are dropped, and the message is acked. Nothing is recorded, so a redelivery calls the handler
	// again. A stored message is completed permanently, provided that the inbox sees the error: in its middleware, in
	// [InTx] or in [RecordErrors].
	ErrSkip = process.ErrSkip

	// ErrChanged is returned by [Inbox.RequeueEdited] if the dead letter was requeued, edited or deleted after it was
	// read.
	ErrChanged = operator.ErrChanged

	// ErrUndecided is returned by [Inbox.ForgetWindow] if the [Window] lacks a [Choice] that its events need. Nothing is
	// forgotten.
	ErrUndecided = operator.ErrUndecided

	// ErrNotPausable is returned by [Inbox.Pause] for a consumer that runs under [Inbox.Middleware] alone. Nothing is
	// paused.
	ErrNotPausable = errors.New("consumer cannot be paused")

	// ErrNotMigrated is returned when the inbox's tables are missing or outdated, see [Inbox.Migrate].
	ErrNotMigrated = store.ErrNotMigrated

	// ErrTooOld is returned for an event that [WithRefuseOlderThan] refuses, because it may have been processed and its
	// record removed since. Nothing is recorded.
	ErrTooOld = errors.New("event is too old and not on record")
)

// errNoTx is returned for a context that has no running handler.
var errNoTx = errors.New("InTx, Batch, Once and Raw need the context of a message that an inbox is handling")
