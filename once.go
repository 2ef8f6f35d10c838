package inbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Once calls fn and saves its result, so that later attempts at the same event get the result without calling fn again.
// Use it for calls to other services:
//
//	receipt, err := inbox.Once(msg.Context(), "charge", func(ctx context.Context) ([]byte, error) {
//		return payments.Charge(ctx, order, inbox.KeyOf(event).String()) // the idempotency key
//	})
//
// The result is committed immediately, even if the handler fails later. Errors are not saved. A crash between the call
// and that commit repeats the call, so still pass an idempotency key (see [KeyOf]).
//
// step names the call. It must be printable, at most 255 bytes long, and unique within an attempt. Watermill's Retry
// reuses the name within an attempt, so rely on the subscriber's retries instead. Results are deleted with their
// event's record, or after [WithRetention] if the event was never recorded.
//
// Once works for messages of [Inbox.Subscriber], where no transaction is open during the call. It also works in the
// transaction of [Inbox.Middleware], but the transaction stays open during the call, and each running handler needs a
// second connection. In a transaction, Once returns an error without calling fn if no connection is available or the
// database is SQLite.
//
// With [WithStoreOnFailure] and outside a transaction, Once first stores the message, so that only one copy of an event makes
// the call. For other copies it returns the kept result or an error that wraps [ErrSkip]; return that error, and they are acked.
func Once(ctx context.Context, step string, fn func(ctx context.Context) ([]byte, error)) ([]byte, error) {
	failed := func(err error) ([]byte, error) {
		return nil, fmt.Errorf("inbox: Once: step %q: %w", identity.Printable(step), err)
	}

	switch {
	case fn == nil:
		return failed(errors.New("function is nil"))
	case step == "" || identity.Printable(step) != step:
		return failed(fmt.Errorf("the name must be printable and 1 to %d bytes long", identity.MaxPrintable))
	}

	var (
		db        *store.DB
		event     store.Event
		kept      []store.Step
		isNew     bool
		duplicate bool
		err       error
	)

	tx := openTx(ctx)

	a, dispatched := attempt.From(ctx).Dispatched()
	if !dispatched && tx != nil {
		a = tx.Call.Attempt
	} else if !dispatched {
		return failed(errNoTx)
	}

	if a.Watchdog != nil { // only the call counts as the handler's time
		a.Watchdog.Pause()
		defer a.Watchdog.Resume()

		fn = watched(a.Watchdog, fn)
	}

	if tx != nil {
		db, event, isNew = tx.DB(), tx.Call.Event, tx.AddOnceName(step)
		ctx = attempt.EnterOnce(ctx)
		err = tx.Scope().Use(ctx, func() (err error) {
			kept, err = db.Ledger.Steps(ctx, tx.StoreTx(), event.Key)

			return err
		})
	} else {
		db, event, isNew = a.DB, a.Event, a.AddOnceName(step)
		kept, duplicate, err = readSteps(ctx, a)
	}

	if err == nil && !isNew {
		err = errors.New("the handler has another step of that name")
	}

	if err != nil {
		return failed(err)
	}

	for _, k := range kept {
		if k.Name == step {
			return k.Result, nil
		}
	}

	if duplicate {
		a.Source.SkipDuplicate()

		return failed(fmt.Errorf("the event is finished, or another delivery is handling it: %w", ErrSkip))
	}

	keeper, err := db.StepKeeper(ctx, tx != nil)
	if err != nil {
		return failed(err)
	}
	defer keeper.Close()

	result, err := fn(ctx)
	if err != nil {
		return nil, err
	}

	unleased := a.Source.HasOutlivedLease()
	if err := keeper.Keep(context.WithoutCancel(ctx), event, step, result, unleased); err != nil { // the handler can go on with the result
		db.Settings.Logger.Error("Inbox could not save the result of a step, so the next attempt would repeat the call; check the database", err,
			fieldsOf(Event(event.Event)).Add(watermill.LogFields{"step": step}))
	}

	return result, nil
}

// readSteps returns the kept results for a handler that has no transaction, and whether its message is a duplicate.
func readSteps(ctx context.Context, a *attempt.Attempt) (kept []store.Step, duplicate bool, err error) {
	if duplicate, err = a.Source.Reserve(); err != nil {
		return nil, false, err
	}

	kept, err = a.DB.ReadSteps(ctx, a.Event)

	return kept, duplicate, err
}

// watched returns fn with the paused watchdog running meanwhile. An abandoned handler makes no further calls.
func watched(dog *attempt.Watchdog, fn func(context.Context) ([]byte, error)) func(context.Context) ([]byte, error) {
	return func(ctx context.Context) ([]byte, error) {
		if err := dog.Err(); err != nil {
			return nil, err
		}

		dog.Resume()
		defer dog.Pause()

		return fn(ctx)
	}
}
