package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/attempt"
	"github.com/watermill-inbox/inbox/internal/call"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// mistakes tracks wiring mistakes that a subscription can notice but not correct. Each is logged once.
type mistakes struct {
	transactional atomic.Bool // the handler has used the middleware or InTx
	preempted     atomic.Bool // InTx has run in front of the middleware, so it is refused from now on
	letThrough    atomic.Bool // a failure has passed the poison queue, which therefore has a filter

	poisonQueue, noTransaction, secondInTx, outsideInTx, unkeptOutputs, changedIdentity sync.Once
}

// NoteTransactional implements [attempt.Source].
func (d *delivery) NoteTransactional() {
	if seen := &d.sub.mistakes.transactional; !seen.Load() {
		seen.Store(true)
	}
}

// warnOfNoTransaction is called for a message that was acked with nothing on record. A handler may ignore some events, so
// this is only a mistake if it has never used a transaction.
func (d *delivery) warnOfNoTransaction() {
	if d.sub.mistakes.transactional.Load() {
		return
	}

	d.sub.mistakes.noTransaction.Do(func() {
		d.sub.host.Logger.Error("Inbox has no record of an acked event, and would handle a redelivery again; "+
			"use Inbox.Middleware or InTx, or remove WithStoreOnFailure",
			errors.New("the handler used no transaction and did not return ErrSkip"), d.Event.LogFields())
	})
}

// warnOfPoisonQueue is called after each attempt. A poison queue that takes only some failures is no mistake.
func (d *delivery) warnOfPoisonQueue(state attempt.State, decision attempt.Decision) {
	m := &d.sub.mistakes

	switch {
	case !state.Call.Failed || !d.sub.calls.has(attempt.PoisonQueue):
	case !decision.Forgets:
		if decision.Stage == attempt.Handling && d.Watchdog.Err() == nil {
			m.letThrough.Store(true)
		}
	case !m.letThrough.Load() || state.Call.Verdict.Postpone:
		m.poisonQueue.Do(func() {
			d.sub.host.Logger.Error("Inbox found PoisonQueue in front of a handler that the inbox retries, so backoff, RetryAfter and dead letters "+
				"do nothing; remove PoisonQueue from this handler, and return inbox.Reject for permanent errors", decision.Err, d.Event.LogFields())
		})
	}
}

// Refused implements [attempt.Source]. It logs in addition to the returned error, which may cause no further attempt.
func (d *delivery) Refused(err error) {
	switch {
	case errors.Is(err, attempt.ErrSecondInTx):
		d.sub.mistakes.secondInTx.Do(func() {
			d.sub.host.Logger.Error("Inbox refused a second InTx in one call of a handler; put all writes into one InTx", err, d.Event.LogFields())
		})
	case errors.Is(err, attempt.ErrNotHandler):
		d.Record(attempt.ErrorNoted{Err: cmp.Or(d.State().Err, err)}) // the caller is outside RecordErrors
		d.sub.mistakes.outsideInTx.Do(func() {
			d.sub.host.Logger.Error("Inbox refused an InTx outside the handler; move it into the handler", err, d.Event.LogFields())
		})
	case errors.Is(err, attempt.ErrPreempted):
		d.sub.mistakes.preempted.Store(true)

		if failed := d.reopenAsDead(err); failed != nil {
			d.sub.host.Logger.Error("Inbox lost an event that InTx had completed before its handler ran; "+
				"fix the middleware, then forget the event and publish it again", errors.Join(err, failed), d.Event.LogFields())
		}
	}
}

// reopenAsDead replaces the record of an event whose handler has not run by a dead letter.
func (d *delivery) reopenAsDead(cause error) error {
	s := d.sub

	err := hold(s.life.working, s.life.messages, s.host.DB, []store.ShardKey{d.Event.ShardKey}, func(ctx context.Context, shard *store.DB) error {
		_, err := shard.Queue.Forget(ctx, d.Event.Key)

		return err
	})
	if err != nil {
		return err
	}

	a := store.Arrival{Event: d.Event, Message: cmp.Or(d.arrived, d.Message), Refused: cause}

	isNew, err := s.storeDead(a)
	if isNew {
		s.tellDead(a)
	}

	return err
}

// CheckIdentity implements [attempt.Source]. The subscriber identifies a message before any middleware or decorator sees it.
func (d *delivery) CheckIdentity(msg *message.Message) {
	if d.snapshot == nil {
		return
	}

	d.identifying.Add(1)
	defer d.identifying.Add(-1)

	dispatched := d.Event.Event
	if d.hasSlot() { // a stored event may have got its identity from the broker's context, or under other options
		dispatched = d.sub.identifyQuietly(d.sub.routedContext(d.ctx), d.snapshot)
	}

	now := d.sub.identifyQuietly(msg.Context(), msg)
	sameSource := now.Source == dispatched.Source || now.Source == message.SubscribeTopicFromCtx(msg.Context())

	if dispatched.ID == "" || now.ID == "" || now.ID == dispatched.ID && sameSource {
		return
	}

	d.sub.mistakes.changedIdentity.Do(func() {
		d.sub.host.Logger.Error("Inbox ignores the event id or source that a middleware sets, because its subscriber identifies messages first; "+
			"compute them from the message in WithEventID and WithSource", fmt.Errorf("the handler gets the message as event %s", now), d.Event.LogFields())
	})
}

// identifyQuietly returns the event of a message in a context, or an event without an id. The user's functions may panic there.
func (s *subscription) identifyQuietly(ctx context.Context, msg *message.Message) (ev identity.Event) {
	copied := copyOf(msg)
	copied.SetContext(ctx)

	_ = call.Recover(func() (err error) {
		ev, err = s.host.Identify(copied, s.consumer)

		return err
	})

	return ev
}

// warnOfUnkeptOutputs is called by InTx, which completes the event before the handler returns its outputs.
func (d *delivery) warnOfUnkeptOutputs(ctx context.Context) {
	if message.PublishTopicFromCtx(ctx) == "" {
		return
	}

	d.sub.mistakes.unkeptOutputs.Do(func() {
		d.sub.host.Logger.Error("Inbox cannot keep the messages that a handler returns after InTx, so a crash or a failed publish loses them; "+
			"add Inbox.Middleware to the handler", errors.New("the handler has a publish topic"), d.Event.LogFields())
	})
}
