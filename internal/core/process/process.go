// Package process claims events in a transaction, runs a function for each, and commits. It is the same for the middleware and
// for InTx, for one event and for a batch, and whether a message was stored or not.
//
// This file reads from the outside in: Process repeats after an outage, alone repeats after a conflict, runTransaction begins and
// ends one transaction, and claimRunCommit is the work in between.
package process

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// ErrSkip is inbox.ErrSkip.
var ErrSkip = errors.New("skip event")

// Processor processes the events of one inbox. It is safe for concurrent use.
type Processor struct {
	DB              *store.DB
	Advice          *advice.Log
	Options         *sql.TxOptions            // nil: the database's defaults
	ConsumerOptions map[string]*sql.TxOptions // replace Options
	Timeout         time.Duration             // from begin to commit; 0: no limit
	Timed           Timed                     // gets the durations of steps, after the transaction
	// Retried is called before a transaction is run again after a conflict with another one.
	Retried func(ctx context.Context, ev identity.Event, err error)

	budget    connectionBudget
	consumers sync.Map // *consumer by name
}

// Process processes an event, in a batch if there is one. Meanwhile it waits for the database if that is
// unavailable, and for another transaction that is processing the event. A panic of Run continues in the caller.
func (p *Processor) Process(w *Work, b *Batches) Result {
	if w.Attempt.State().Stage == attempt.Deleted { // an earlier call of the handler has completed the message
		return Result{State: Duplicate}
	}

	if w.Attempt.Watchdog != nil {
		defer w.watch(b)()
	}

	w.consumer = p.consumerOf(w)

	err := p.DB.Outages.For(w.ShardKey).Hold(w.Context, func() error {
		if b == nil || w.Nested || w.TimeoutErr() != nil { // a handler inside another one must not wait for a slot that the other holds
			return p.alone(w)
		}

		return b.process(w)
	})
	if err != nil {
		return Result{State: Failed, Err: err}
	}

	if w.result.State != Duplicate {
		return w.result
	}

	outputs, err := wire.DecodeOutputs(w.record.Outputs)
	if err != nil {
		return Result{State: Failed, Err: fmt.Errorf("inbox: decoding the outputs of event %s: %w", w.Event.Event, err)}
	}

	if !w.MayHaveOutputs { // an earlier version of the handler may have returned messages
		outputs.Returned = nil
	}

	return Result{State: Duplicate, Outputs: outputs.Returned, Kept: outputs.Kept}
}

// alone processes one event in a transaction of its own, and again after a conflict.
func (p *Processor) alone(w *Work) error {
	return p.DB.Retry(func() error {
		if err := w.TimeoutErr(); err != nil { // the fence for a message that has no lease
			return &store.Failure{Err: err, Origin: store.FromHandler}
		}

		ctx, cancel := p.bound(w.txContext())
		defer cancel()

		var refused []sql.IsolationLevel

		for {
			err := p.runTransaction(ctx, []*Work{w}, unbatched{})
			if err == nil {
				p.learnGuards(w)
			}

			if err == nil || !p.adapt(w, &refused) {
				return err
			}

			p.Retried(w.Context, w.Event.Event, err)
		}
	}, func(err error) { p.Retried(w.Context, w.Event.Event, err) })
}

// runTransaction is one transaction: claim the events, run the function of each that is new, and commit.
//
// If it returns an error, or panics, nothing has happened to the events that were claimed.
func (p *Processor) runTransaction(ctx context.Context, works []*Work, progress progress) (err error) {
	for _, w := range works {
		w.result, w.wrote = Result{}, false
	}

	t, err := p.begin(ctx, works)
	if err != nil {
		return err
	}

	_ = call.Observe(
		func() error { return t.attend(ctx, func() error { return t.claimRunCommit(ctx, progress) }) },
		func(_ call.Ending, cause error) { err = t.endAndCheckClaim(ctx, cause) },
	)

	return err
}

// claimRunCommit is the inbox pattern.
func (t *transaction) claimRunCommit(ctx context.Context, progress progress) error {
	t.tx.LockTimeout = progress.lockTimeout()

	if err := t.claim(ctx); err != nil {
		return err
	}

	switch ran, err := t.runClaimed(ctx, progress); {
	case err != nil:
		return err
	case ran == 0:
		return t.confirmDuplicates(ctx, progress)
	case t.works[0].result.State == Skipped: // the rollback removes the claim
		return nil
	}

	if err := t.prepareCommit(ctx, progress); err != nil {
		return err
	}

	return t.commit(ctx)
}

var errUnclaimed = errors.New("an event cannot be claimed in a batch, and others may have to wait for it")

// runClaimed calls the function of each claimed event, and returns how many it has called.
func (t *transaction) runClaimed(ctx context.Context, progress progress) (ran int, err error) {
	for _, w := range t.works {
		if w.result.State == unclaimed && t.ordered {
			return ran, errUnclaimed
		}

		if w.result.State != claimed {
			continue
		}

		if err = progress.beforeRun(w); err != nil {
			return ran, err
		}

		if err = t.runMetered(ctx, w); err != nil {
			return ran, err
		}

		ran++
	}

	return ran, nil
}

// run calls the function of a claimed event.
func (t *transaction) run(ctx context.Context, w *Work) (err error) {
	t.setWrote(w, true)

	w.result.Tx = &Tx{Work: w, transaction: t, open: true, steps: t.p.Timed.stopwatch(w)}
	t.ranFunction, t.unfinished = true, w
	t.running.Store(w)

	t.session.BeginCall(t.tx.Batch && w.consumer.cautiousCallsLeft.Load() <= 0) // any failure repeats a batch, so it may omit savepoints
	w.Attempt.Bind(w.Context, w.result.Tx)
	defer w.result.Tx.Revoke()

	if t.tx.Batch {
		return t.runInBatch(ctx, w)
	}

	w.result.Outputs, err = w.Run(ctx, w.result.Tx)

	switch err = t.session.Explain(identity.Usable(err)); {
	case err == nil:
		t.unfinished = nil
		w.consumer.learnSavepoints(t.session.SavepointUse(), false)
	case errors.Is(err, ErrSkip):
		w.result.State, w.result.Err, w.result.Outputs, err = Skipped, err, nil, nil
	case hasEnded(ctx) && w.TimeoutErr() == nil: // the error may only say that the connection is closed
		err = fmt.Errorf("%w: %w", context.Cause(ctx), err)
	}

	return err
}
