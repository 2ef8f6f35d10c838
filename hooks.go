package inbox

// This file declares the hooks. It then combines the hooks of several WithHooks options, and converts them for the
// internal packages that call them.

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/core/report"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// Hooks are callbacks that observe the processing of events, for metrics and tests. All of them are optional. They are
// called synchronously, after the transaction has ended, and possibly concurrently. Their context has the values of the
// message's context, and is not cancelled. A hook that panics is logged and has no other effect.
type Hooks struct {
	// Processed is called after the commit, before returned messages are published and the message is acked. For a
	// stored message whose handler uses neither the middleware nor [InTx], it is called when the ack has been recorded.
	Processed func(ctx context.Context, ev Event)
	// Duplicate is called when an event is delivered that was processed before, or stored before by a subscriber.
	Duplicate func(ctx context.Context, ev Event)
	// Collision is called in addition to Duplicate if the duplicate's payload differs from the first delivery's. Either
	// two events share an id, or the producer changes the payload when it publishes an event again. The message is not
	// handled, but kept as a collision letter; see [Inbox.RequeueCollisions] and [WithoutCollisionDeadLetters].
	Collision func(ctx context.Context, ev Event)
	// Failed is called when an attempt has failed, even if Watermill's Retry then repeats it. The cause
	// may be the handler's error or panic, an event in flight elsewhere, or the database. It is not called for
	// [ErrSkip].
	Failed func(ctx context.Context, ev Event, err error)
	// Retried is called before the inbox repeats a transaction within one attempt, with the error that ended it. That
	// happens up to 10 times after a deadlock, a serialization failure or a "busy" error. It also happens when a
	// correct handler needs savepoints, another isolation level, a second connection or more time, mostly after a
	// start, and after a hung call on JetStream. Retried is not called when a handler runs again after an outage, a
	// failed batch or a failed attempt. For all causes, see
	// https://github.com/watermill-inbox/inbox/blob/main/docs/how-it-works.md#why-a-handler-runs-again
	Retried func(ctx context.Context, ev Event, err error)
	// Dead is called when a message has become a dead letter, with the error of its last attempt. See
	// [WithMaxAttempts]. It is not called for a collision letter.
	Dead func(ctx context.Context, ev Event, err error)
	// LeaseLost is called when a worker loses the lease of a stored message that is being handled, because the lease
	// could not be renewed in time. The handler's context is cancelled, and another worker may get the message.
	LeaseLost func(ctx context.Context, ev Event)
	// Timed is called with the duration of each [Step]. Measuring costs a few hundred nanoseconds per event, and
	// nothing without this hook.
	Timed func(step Step)
	// Upkept is called by [Inbox.Run] after each run of a duty of the upkeep, such as "purge", with the duty's error or
	// nil. Only the process that performs the upkeep calls it. See [UpkeepStats].
	Upkept func(ctx context.Context, duty string, err error)
	// Archived is called with the number of rows, including dead letters, that the function of [WithArchive] has
	// accepted.
	Archived func(ctx context.Context, rows int64)
	// Purged is called by [Inbox.Run] and [Inbox.Purge], with their own context, after a pass that removed rows. It
	// receives the number of deleted rows, even if the pass failed partway.
	Purged func(ctx context.Context, rows int64)
	// Purging is called after each batch of such a pass, with the number of rows removed so far and the fraction of
	// expired events scanned, from 0 to 1. The fraction is 0 if unknown, as for events without a time.
	Purging func(rows int64, read float64)
	// Stale is called by [Inbox.Run] about once a minute while there are events that were received more than 10 minutes
	// ago and are neither processed nor dead. It gets the 100 oldest of them, without their messages.
	Stale func(ctx context.Context, entries []Entry)
}

// Step is one step of processing an event, or several events at once, and how long it took. Steps are reported when
// their transaction has ended. A step that a batch of events shares is reported once.
type Step struct {
	Name  StepName
	Start time.Time
	Took  time.Duration
	// Err is why the step failed, or nil. A handler's [ErrSkip] and a panic are errors here.
	Err error
	// Events are the events that took part. Contexts holds their messages' contexts, in the same order, without
	// cancellation.
	Events   []Event
	Contexts []context.Context
}

// StepName is the kind of a [Step].
type StepName string

// The kinds of steps.
const (
	// StepStore stores messages that arrived at a subscriber, which acks them to the broker afterwards.
	StepStore StepName = process.StepStore
	// StepClaim waits for a connection, begins a transaction and claims events in it, which tells whether they are new.
	StepClaim StepName = process.StepClaim
	// StepHandler is the handler's work. For a stored message whose handler is not under the middleware, it lasts from
	// dispatching the message to its ack or nack.
	StepHandler StepName = process.StepHandler
	// StepCommit commits the transaction of a handler or of [InTx].
	StepCommit StepName = process.StepCommit
	// StepComplete records the outcome of stored messages after their acks and nacks.
	StepComplete StepName = process.StepComplete
)

// followedBy returns hooks that call each hook of h, and then the same hook of other.
func (h Hooks) followedBy(other Hooks) Hooks {
	return Hooks{
		Processed: both2(h.Processed, other.Processed),
		Duplicate: both2(h.Duplicate, other.Duplicate),
		Collision: both2(h.Collision, other.Collision),
		Failed:    both3(h.Failed, other.Failed),
		Retried:   both3(h.Retried, other.Retried),
		Dead:      both3(h.Dead, other.Dead),
		LeaseLost: both2(h.LeaseLost, other.LeaseLost),
		Timed:     both1(h.Timed, other.Timed),
		Upkept:    both3(h.Upkept, other.Upkept),
		Archived:  both2(h.Archived, other.Archived),
		Purged:    both2(h.Purged, other.Purged),
		Purging:   both2(h.Purging, other.Purging),
		Stale:     both2(h.Stale, other.Stale),
	}
}

// both1, both2 and both3 combine two hooks with that number of arguments. The second hook is deferred, so that it is
// called even if the first hook panics.

func both1[A any](first, second func(A)) func(A) {
	switch {
	case first == nil:
		return second
	case second == nil:
		return first
	}

	return func(a A) {
		defer second(a)

		first(a)
	}
}

func both2[A, B any](first, second func(A, B)) func(A, B) {
	switch {
	case first == nil:
		return second
	case second == nil:
		return first
	}

	return func(a A, b B) {
		defer second(a, b)

		first(a, b)
	}
}

func both3[A, B, C any](first, second func(A, B, C)) func(A, B, C) {
	switch {
	case first == nil:
		return second
	case second == nil:
		return first
	}

	return func(a A, b B, c C) {
		defer second(a, b, c)

		first(a, b, c)
	}
}

// withRecovery returns a function that calls the hook unless it is nil, and logs the hook's panic.
func withRecovery[A, B any](r *report.Reporter, hook func(A, B)) func(A, B) {
	return func(a A, b B) {
		if hook != nil {
			r.CallHook(func() { hook(a, b) })
		}
	}
}

// internal converts the hooks that concern one event.
func (h Hooks) internal() report.Hooks {
	return report.Hooks{
		Processed: eventHook(h.Processed),
		Duplicate: eventHook(h.Duplicate),
		Collision: eventHook(h.Collision),
		LeaseLost: eventHook(h.LeaseLost),
		Failed:    errorHook(h.Failed),
		Retried:   errorHook(h.Retried),
		Dead:      errorHook(h.Dead),
	}
}

func eventHook(hook func(context.Context, Event)) report.Hook {
	if hook == nil {
		return nil
	}

	return func(ctx context.Context, ev identity.Event) { hook(ctx, Event(ev)) }
}

func errorHook(hook func(context.Context, Event, error)) report.ErrorHook {
	if hook == nil {
		return nil
	}

	return func(ctx context.Context, ev identity.Event, err error) { hook(ctx, Event(ev), err) }
}

// reportSteps passes measured steps on to the hook.
func (ib *Inbox) reportSteps(steps ...process.Measurement) {
	for _, s := range steps {
		step := Step{
			Name:     StepName(s.Name),
			Start:    s.Start,
			Took:     s.Took,
			Err:      s.Err,
			Events:   make([]Event, len(s.Events)),
			Contexts: s.Contexts,
		}
		for i, ev := range s.Events {
			step.Events[i] = Event(ev)
		}

		ib.reporter.CallHook(func() { ib.hooks.Timed(step) })
	}
}
