// Package process has the one thing that the inbox does with events: claim them in a transaction, run a function for
// each, and commit. It is the same for the middleware and for InTx, for one event and for a batch, and whether a message
// was stored before or not.
package process

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/call"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ordering"
	"github.com/watermill-inbox/inbox/internal/session"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/wire"
)

// ErrSkip is inbox.ErrSkip.
var ErrSkip = errors.New("skip event")

// Processor processes the events of one inbox. It is safe for concurrent use.
type Processor struct {
	DB      *store.DB
	Options *sql.TxOptions // nil: the database's defaults
	Timeout time.Duration  // from begin to commit; 0: no limit
	Timed   Timed          // gets the durations of steps, after the transaction
	// Retried is called before a transaction is run again after a conflict with another one.
	Retried func(ctx context.Context, ev identity.Event, err error)

	budget           connectionBudget
	guardedConsumers sync.Map // by name, see attemptAlone
}

// Work is an event to be processed.
type Work struct {
	store.Event
	Message        *message.Message
	Context        context.Context // has the values for Run; its end stops the waiting for a transaction, but not the transaction
	Parent         *Tx             // the transaction of a handler around this one, or nil
	Lease          Lease           // of a stored message, or nil
	Watchdog       *Watchdog       // or nil
	HasSubscriber  bool            // a subscriber of the inbox stores the message if it fails
	MayHaveOutputs bool            // the outputs of a duplicate are read
	InTx           bool            // Run is a part of a handler. It may complete what cannot be repeated, so the end of Context does not end the waiting
	// OtherInboxLease is the lease of an inbox with another connection pool, which may have stored this very message in the same
	// tables, or nil.
	OtherInboxLease Lease
	Ticket          *ordering.Ticket // ordering.Unordered, unless messages of one ordering key are in flight together

	// Run is called in the transaction that has claimed the event, and again after a failure. It returns the messages
	// to publish after the commit.
	Run func(ctx context.Context, t *Tx) (outputs []*message.Message, err error)

	result      Result       // of the last attempt
	record      store.Record // of a Duplicate
	transaction *transaction // of the last attempt
	wrote       bool         // its function may have written something, in a batch; guarded by the mutex of its transaction
	guarded     bool         // see attemptAlone
	batches     *Batches     // or nil
}

// Result is the outcome of processing an event.
type Result struct {
	State   State
	Err     error              // if Failed or Skipped
	Outputs []*message.Message // to publish: returned by Run if Processed, read from the record of a Duplicate
	Tx      *Tx                // the committed transaction, if Processed
}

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
	Skipped                // Run has returned ErrSkip, and nothing is on record
	Refused                // its predecessor has failed, or has taken too long
	Failed                 // Run or the database has failed
)

// Lease is the lease of a stored message, which its transaction completes.
type Lease interface {
	Token() store.Token
	// IsOrdered reports whether completing the message makes another one due. Then a transaction cannot delete it.
	IsOrdered() bool
	// SetTransaction is called with the transaction that has locked the message, and with nil when that has ended.
	SetTransaction(t *Tx)
	// SetDeleted is called before the commit of a transaction that deletes the message, and with false if that has failed.
	SetDeleted(deleted bool)
	IsDeleted() bool
}

// Process processes an event, in a batch if there is one. Meanwhile it waits for the database if that is
// unavailable, and for another transaction that is processing the event. A panic of Run continues in the caller.
func (p *Processor) Process(w *Work, b *Batches) Result {
	if w.Lease != nil && w.Lease.IsDeleted() { // an earlier call of the handler has completed the message
		return Result{State: Duplicate}
	}

	if w.Watchdog != nil {
		defer w.watch(b)()
	}

	if err := p.attemptUntilFinal(w, b); err != nil {
		return Result{State: Failed, Err: err}
	}

	if w.result.State != Duplicate {
		return w.result
	}

	outputs, err := wire.DecodeMessages(w.record.Outputs)
	if err != nil {
		return Result{State: Failed, Err: fmt.Errorf("inbox: decoding the outputs of event %s: %w", w.Event.Event, err)}
	}

	return Result{State: Duplicate, Outputs: outputs}
}

// attemptUntilFinal returns when the event's state is final, or with an error.
func (p *Processor) attemptUntilFinal(w *Work, b *Batches) error {
	return p.DB.Outages.Hold(w.Context, func() error {
		if b == nil || w.Parent != nil || w.TimeoutErr() != nil { // a handler inside another one must not wait for a slot that the other holds
			return p.alone(w)
		}

		t, err := b.join(w)
		if w.Lease != nil {
			w.Lease.SetTransaction(nil) // the transaction of the batch has ended
		}

		if t.done || err != nil {
			return err
		}

		return b.alone(w, t.slot)
	})
}

// alone processes one event in a transaction of its own, and again after a conflict.
func (p *Processor) alone(w *Work) error {
	return p.DB.Retry(func() error {
		if err := w.TimeoutErr(); err != nil { // the fence for a message that has no lease
			return &store.Failure{Err: err, Origin: store.FromHandler}
		}

		ctx, cancel := p.bound(w.txContext())
		defer cancel()

		return p.attemptAlone(ctx, w)
	}, func(err error) { p.Retried(w.Context, w.Event.Event, err) })
}

// bound returns ctx with the timeout of a transaction.
func (p *Processor) bound(ctx context.Context) (context.Context, context.CancelFunc) {
	if p.Timeout > 0 {
		cause := fmt.Errorf("WithTxTimeout(%s) ended the transaction: %w", p.Timeout, context.DeadlineExceeded)

		return context.WithTimeoutCause(ctx, p.Timeout, cause)
	}

	return ctx, func() {}
}

// progress follows an attempt, and stops it by returning an error.
type progress interface {
	// beforeRun is called before the function of an event, and with nil before a function that many events share.
	beforeRun(w *Work) error
	beforeCommit() error
}

// unbatched is the progress of a lone event, which is never stopped.
type unbatched struct{}

func (unbatched) beforeRun(*Work) error { return nil }
func (unbatched) beforeCommit() error   { return nil }

// attempt is one transaction: claim the events, run the function of each that is new, and commit.
//
// If it returns an error, or panics, nothing has happened to the events that were claimed.
func (p *Processor) attempt(ctx context.Context, works []*Work, progress progress) (err error) {
	for _, w := range works {
		w.result, w.wrote = Result{}, false
	}

	t, err := p.begin(ctx, works)
	if err != nil {
		return err
	}

	_ = call.Observe(
		func() error { return t.claimRunCommit(ctx, progress) },
		func(_ call.Ending, cause error) { err = t.end(ctx, cause) },
	)

	return err
}

func (t *transaction) claimRunCommit(ctx context.Context, progress progress) (err error) {
	if err = t.claim(ctx); err != nil {
		return err
	}

	ran := 0

	for _, w := range t.works {
		if w.result.State == unclaimed && t.ordered {
			return errUnclaimed
		}

		if w.result.State != claimed {
			continue
		}

		if err = progress.beforeRun(w); err != nil {
			return err
		}

		if err = t.runMetered(ctx, w); err != nil {
			return err
		}

		ran++
	}

	if ran == 0 {
		return t.confirmDuplicates(ctx, progress)
	}

	if t.works[0].result.State == Skipped {
		return nil
	}

	if err = progress.beforeRun(nil); err != nil {
		return err
	}

	if err = t.callCollected(ctx); err != nil {
		return err
	}

	if err = progress.beforeCommit(); err != nil {
		return err
	}

	if err = t.deleteMessages(ctx); err != nil {
		return err
	}

	return t.commit(ctx)
}

var errUnclaimed = errors.New("an event cannot be claimed in a batch, and others may have to wait for it")

// transaction processes events.
type transaction struct {
	p           *Processor
	works       []*Work
	tx          *store.Tx
	session     *session.Session
	steps       stopwatch
	usage       usage
	ranFunction bool    // a function of the user has run, and may be the cause of errors
	deleted     []*Work // whose stored messages are gone if it commits
	collections []*collection
	stopTimeout func() bool // from now on, the end of the context does not end it; nil if its time has no limit
	ordered     bool        // it has several messages of one ordering key

	mu         sync.Mutex // guards Work.wrote
	stopped    sync.Once
	lost       bool // the connection broke
	unclaimErr error
}

func (p *Processor) begin(ctx context.Context, works []*Work) (t *transaction, err error) {
	t = &transaction{p: p, works: works, steps: p.Timed.stopwatch(works...)}
	t.ordered = slices.ContainsFunc(works, func(w *Work) bool { return w.Ticket.MustWait() }) // an unfinished predecessor is always in this batch; see Batches.take

	for _, w := range works {
		w.transaction = t
	}

	t.tx, err = p.DB.Begin(ctx, p.Options)
	if err != nil {
		t.steps.StepEnded(StepClaim, t.steps.begun, err)
		t.steps.tell()

		return nil, t.failure(ctx, works[0].Wrap(ctx, "beginning a transaction for", err), false)
	}

	t.tx.Batch = len(works) > 1
	t.session = session.New(ctx, t.tx, p.DB.Engine, p.Options)

	if ctx.Done() != nil { // a handler that takes too long may wait for something that needs this connection
		t.stopTimeout = context.AfterFunc(ctx, func() { t.tx.End(nil) })
	}

	return t, nil
}

// setWrote records whether the function of an event may have written something.
func (t *transaction) setWrote(w *Work, wrote bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	w.wrote = wrote
}

// run calls the function of a claimed event.
func (t *transaction) run(ctx context.Context, w *Work) (err error) {
	t.setWrote(w, true)

	w.result.Tx = &Tx{
		Work: w, transaction: t, open: true, steps: t.p.Timed.stopwatch(w),
		topic: message.SubscribeTopicFromCtx(w.Context), handler: message.HandlerNameFromCtx(w.Context),
	}
	t.ranFunction = true

	if w.Lease != nil {
		w.Lease.SetTransaction(w.result.Tx)
	}

	defer w.result.Tx.Revoke()

	if !t.tx.Batch {
		w.result.Outputs, err = w.Run(ctx, w.result.Tx)

		switch err = identity.Usable(err); {
		case errors.Is(err, ErrSkip):
			w.result.State, w.result.Err, w.result.Outputs, err = Skipped, err, nil, nil
		case err != nil && ctx.Err() != nil && w.TimeoutErr() == nil: // it may only say that the connection is closed
			err = fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}

		return err
	}

	// On the goroutine of the batch, a panic has nobody to recover it. It comes again when the event is processed alone.
	err = call.Recover(func() (err error) {
		w.result.Outputs, err = w.Run(Values{Context: ctx, Of: context.WithoutCancel(w.Context)}, w.result.Tx)

		return err
	})
	if err != nil {
		return identity.Usable(err)
	}

	return t.check(ctx, w, false)
}

// deleteMessages deletes stored messages that have nothing left to do, so that they need no transaction afterwards.
func (t *transaction) deleteMessages(ctx context.Context) error {
	var keys []identity.Key

	for _, w := range t.works {
		if w.result.State == claimed && w.Lease != nil && len(w.result.Outputs) == 0 && !w.Lease.IsOrdered() {
			t.deleted = append(t.deleted, w)
			keys = append(keys, w.Key)
		}
	}

	if len(keys) == 0 {
		return nil
	}

	if err := t.p.DB.Ledger.DeleteMessages(ctx, t.tx, keys); err != nil {
		return t.deleted[0].Wrap(ctx, "completing", err)
	}

	for _, w := range t.deleted { // before the commit, since a renewal after it would not find the message
		w.Lease.SetDeleted(true)
	}

	return nil
}

// commit commits, unless a savepoint is open or broken, or a function has ended the transaction in which its event was
// claimed.
func (t *transaction) commit(ctx context.Context) (err error) {
	var (
		first = t.works[slices.IndexFunc(t.works, func(w *Work) bool { return w.result.State == claimed })]
		start = t.steps.Now()
	)

	defer func() { t.steps.StepEnded(StepCommit, start, err) }()

	if err = t.check(ctx, first, t.tx.Batch); err == nil {
		err = t.tx.Commit(ctx)
	}

	if errors.Is(err, sql.ErrTxDone) && ctx.Err() == nil {
		err = fmt.Errorf("the handler ended the transaction itself: %w", err)
	}

	if err != nil {
		return first.Wrap(ctx, "committing", err)
	}

	for _, w := range t.works {
		if w.result.State == claimed {
			w.result.State = Processed
		}
	}

	return nil
}

// check returns an error if a function has left the transaction in a state in which it must not be used by others, or
// committed.
func (t *transaction) check(ctx context.Context, w *Work, thorough bool) error {
	if err := w.result.Tx.Check(); err != nil {
		return err
	}

	open, err := t.p.DB.Ledger.IsOpen(ctx, t.tx, w.Key, thorough)
	if err == nil && !open {
		err = sql.ErrTxDone
	}

	return err
}

// end ends the transaction, if that has not happened, and returns err as a [store.Failure].
func (t *transaction) end(ctx context.Context, err error) error {
	if t.stopTimeout != nil {
		t.stopTimeout()
	}

	t.stop(err)

	if err != nil {
		for _, w := range t.deleted {
			w.Lease.SetDeleted(false)
		}

		if t.unclaimErr != nil {
			err = errors.Join(err, t.unclaimErr)
		}
	}

	for _, w := range t.works {
		if w.result.State == claimed || err != nil && t.tx.Replicated { // a duplicate needs the commit too, see confirmDuplicates
			w.result.State = unclaimed
		}

		if w.result.Tx != nil {
			t.steps.add(w.result.Tx.steps)
		}

		if w.Lease != nil && !t.tx.Batch {
			w.Lease.SetTransaction(nil)
		}
	}

	t.steps.tell()

	return t.failure(ctx, err, t.lost)
}

// stop rolls back, unless the transaction is committed. After that its events can be processed alone, even if the function of
// another one has committed their claims.
func (t *transaction) stop(err error) {
	t.stopped.Do(func() {
		if t.lost = t.tx.End(err); err != nil {
			t.unclaimErr = t.unclaim()
		}
	})
}

func (t *transaction) failure(ctx context.Context, err error, lost bool) error {
	if err == nil {
		return nil
	}

	f := &store.Failure{Err: err, Broken: lost, NoDeadLetters: !t.works[0].HasSubscriber}
	if t.ranFunction || ctx.Err() != nil {
		f.Origin = store.FromHandler
	}

	return f
}

// unclaimTimeout limits unclaiming, which no other deadline applies to.
const unclaimTimeout = 10 * time.Second

// unclaim makes events unprocessed again for which nothing was done. A function that has committed the transaction of a batch by
// itself has committed their claims, too.
func (t *transaction) unclaim() error {
	var keys []identity.Key

	t.mu.Lock()

	for _, w := range t.works {
		if w.result.State == claimed && !w.wrote {
			keys = append(keys, w.Key)
		}
	}

	t.mu.Unlock()

	if t.tx.Stamp == "" || len(keys) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), unclaimTimeout)
	defer cancel()

	err := t.p.DB.Write(ctx, func(tx *store.Tx) error { return t.p.DB.Ledger.Unclaim(ctx, tx, t.tx.Stamp, keys) })
	if err != nil {
		return fmt.Errorf("undoing claims: %w", err)
	}

	return nil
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
