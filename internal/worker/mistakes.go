package worker

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/attempt"
)

// mistakes tracks wiring mistakes that a subscription can notice but not correct. Each is logged once.
type mistakes struct {
	transactional atomic.Bool // the handler has used the middleware or InTx

	noTransaction, secondInTx, unkeptOutputs sync.Once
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

// Refused implements [attempt.Source]. It logs in addition to the returned error, which may cause no further attempt.
func (d *delivery) Refused(err error) {
	if errors.Is(err, attempt.ErrSecondInTx) {
		d.sub.mistakes.secondInTx.Do(func() {
			d.sub.host.Logger.Error("Inbox refused a second InTx in one call of a handler; put all writes into one InTx", err, d.Event.LogFields())
		})
	}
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
