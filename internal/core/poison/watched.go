// Package poison keeps interrupted messages out of a service's own poison queue.
//
// A subscriber interrupts a message by cancelling its context: in a shutdown, a rebalance, or after a lost connection
// to the broker. The handler then returns an error, which a poison queue cannot tell from a failure. There are two
// protections:
//
//   - The presets do not pass a poison queue's ack on to the broker, and do not publish its copy. See takenback.go.
//   - With any subscriber, [FailuresOnly] hides the error from the poison queue.
//
// Both learn from a [Watched] what has happened further down the middleware chain, because Retry replaces the error.
// FailuresOnly answers an error by the first matching row:
//
//	the delivery                                         answer
//	was nacked by its handler, or met a running copy     nack
//	would be lost by a nack, see [msgstate.NackMayLose]  no nack in the next two rows
//	is interrupted, see [interrupt.Of]                   nack; after three overruns, the next delivery is poisoned
//	is committed, and its broker seems to be away        nack for up to 25 minutes, which keeps the outputs in order
//	is committed, and its broker rejects a message       poison; without a poison queue, ack if the relay can publish the rest
//	is committed, and the relay can publish the rest     publish again for up to a minute, to keep that order; then ack
//	is committed, and its publisher is closed            nack
//	is anything else                                     poison, or nack if there is no poison queue
//
// A failure that the handler has acked on purpose is acked instead of that last nack, see [NoteDrop].
//
// A broker may redeliver a nacked message at once, so pace.go spaces out the deliveries.
package poison

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
)

// Watched is the context of a delivered message, in which the inbox notes how the message has failed. It is safe for
// concurrent use.
type Watched struct {
	context.Context

	NackDrops bool // a preset's broker discards a nacked message, unless it was refused

	msg        *message.Message
	delivered  msgstate.Snapshot // empty for a preset
	letters    pendingLetters
	began      time.Time
	wasEnded   bool // the context had ended before the delivery began
	isFiltered bool // FailuresOnly has added the delivery, and not a preset

	dropped            atomic.Bool // the handler has acked its own failure, see NoteDrop
	acked              atomic.Bool // see NoteAck
	rejected           atomic.Bool // the inbox has not admitted the message
	refused            atomic.Bool // see NoteRefusal
	failed             atomic.Bool // the inbox's middleware has returned an error
	inboxInterrupted   atomic.Bool // it has returned that error after the context's end
	handlerFailed      atomic.Bool // the handler has returned an error
	handlerInterrupted atomic.Bool // the handler has returned an error after the context's end

	waited, grace atomic.Int64 // durations, see NoteWait
	relayed       atomic.Pointer[Relayed]
	unpublished   atomic.Pointer[[]*message.Message] // see TakeUnpublished
}

// Watch gives msg a new [Watched] as its context.
func Watch(msg *message.Message) *Watched {
	d := &Watched{Context: msg.Context(), msg: msg, began: time.Now()}
	d.wasEnded = d.Err() != nil
	msg.SetContext(d)

	return d
}

type deliveryKey struct{}

// Value implements [context.Context].
func (d *Watched) Value(key any) any {
	switch key.(type) {
	case deliveryKey, msgstate.OutermostKey:
		return d
	default:
		return d.Context.Value(key)
	}
}

// String keeps fmt from reading the fields, which other goroutines change.
func (d *Watched) String() string { return fmt.Sprint(d.Context) + ".WithValue(inbox)" }

// deliveryOf returns the innermost delivery of a context, or nil. A preset and FailuresOnly each add a delivery.
func deliveryOf(ctx context.Context) *Watched {
	d, _ := ctx.Value(deliveryKey{}).(*Watched)

	return d
}

// IsWatched reports whether the message with this context has passed a preset or [FailuresOnly].
func IsWatched(ctx context.Context) bool { return deliveryOf(ctx) != nil }

// IsFiltered reports whether the message with this context has passed [FailuresOnly].
func IsFiltered(ctx context.Context) bool {
	d := deliveryOf(ctx)

	return d != nil && d.isFiltered
}

// NoteHandlerError records that the handler of the message with this context has returned an error.
func NoteHandlerError(ctx context.Context) {
	for d := deliveryOf(ctx); d != nil; d = deliveryOf(d.Context) {
		d.handlerFailed.Store(true)
		d.handlerInterrupted.Store(d.Err() != nil)
	}
}

// NoteInboxError records that the inbox's middleware is returning an error, which may be the handler's.
func NoteInboxError(ctx context.Context) {
	for d := deliveryOf(ctx); d != nil; d = deliveryOf(d.Context) {
		d.failed.Store(true)
		d.inboxInterrupted.Store(d.Err() != nil)
	}
}

// NoteRefusal records that the inbox has refused a handler's mistake, or has paused the handler after a refusal. It
// must precede the message's nack.
func NoteRefusal(ctx context.Context) {
	for d := deliveryOf(ctx); d != nil; d = deliveryOf(d.Context) {
		d.refused.Store(true)
	}
}

// IsRefused reports whether a refusal has failed the message, which can then be handled once the code is fixed.
func (d *Watched) IsRefused() bool { return d.refused.Load() }

// NoteRejection records that the inbox has not admitted the message, for example because it has no id.
func NoteRejection(ctx context.Context) {
	if d := deliveryOf(ctx); d != nil {
		d.rejected.Store(true)
	}
}

// NoteDrop records whether the handler's latest call has acked its own failure. It reports whether [FailuresOnly]
// will drop the message, which lets Retry and the poison queue have their turn first.
func NoteDrop(ctx context.Context, msg *message.Message, dropped bool) bool {
	d := deliveryOf(ctx)
	if d == nil || !d.isFiltered || d.msg != msg {
		return false
	}

	d.dropped.Store(dropped)

	return dropped
}

// NoteAck records that the handler of a Subscribe loop has acked a failure, which does not count. The loop may give no
// other answer, so [FailuresOnly] acks the message if its poison queue takes it.
func NoteAck(ctx context.Context, msg *message.Message) {
	if d := deliveryOf(ctx); d != nil && d.msg == msg {
		d.acked.Store(true)
	}
}

// hasFailedInInbox reports whether the error is the inbox's own, and neither a handler's nor another middleware's.
func (d *Watched) hasFailedInInbox() bool {
	return (d.rejected.Load() || d.failed.Load()) && !d.handlerFailed.Load()
}

// NoteWait records for how long a failed call of the middleware has waited for its transaction, and the grace period
// that can make up for that wait.
func NoteWait(ctx context.Context, waited, grace time.Duration) {
	if d := deliveryOf(ctx); d != nil {
		d.waited.Add(int64(waited))
		d.grace.Store(int64(grace))
	}
}

// hadItsTime reports whether the handler had about as much time as without the inbox. It had not if the context has
// ended while the inbox was waiting for the database or the broker, or if earlier waits have cost it over a tenth.
func (d *Watched) hadItsTime() bool {
	endedWhileWaiting := d.inboxInterrupted.Load() && !d.handlerInterrupted.Load()
	lost := time.Duration(d.waited.Load() - d.grace.Load())

	return !endedWhileWaiting && lost <= time.Since(d.began)/10
}
