package process

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/pool/session"
	"github.com/watermill-inbox/inbox/internal/store"
)

// transaction processes events.
type transaction struct {
	p           *Processor
	works       []*Work
	tx          *store.Tx
	session     *session.Session
	steps       stopwatch
	unfinished  *Work // whose function is running or has failed, or nil
	usage       usage
	isolation   sql.IsolationLevel // if the inbox has chosen it
	ranFunction bool               // a function of the user has run, and may be the cause of errors
	deleted     []*Work            // whose stored messages are gone if it commits
	collections []*collection
	stopTimeout func() bool // from now on, the end of the context does not end it; nil if its time has no limit
	ordered     bool        // it has several messages of one ordering key
	holds       holds

	idleLimitLifted bool // see learnIdleLimit
	missedPing      bool // the handler has the sql.Tx, which has prevented a ping

	running atomic.Pointer[Work] // whose function was called last, or nil

	ended     chan struct{} // closed after the commit or the rollback
	committed bool          // valid once ended is closed

	mu         sync.Mutex // guards Work.wrote
	stopped    sync.Once
	lost       bool // the connection broke
	unclaimErr error
}

func (p *Processor) begin(ctx context.Context, works []*Work) (t *transaction, err error) {
	t = &transaction{p: p, works: works, steps: p.Timed.stopwatch(works...), ended: make(chan struct{})}
	t.ordered = slices.ContainsFunc(works, func(w *Work) bool { return w.Ticket.MustWait() }) // an unfinished predecessor is always in this batch; see Batches.take

	for _, w := range works {
		w.transaction = t
	}

	opts, adapted := p.txOptions(works[0])

	if t.holds, err = p.findHolds(ctx, works); err == nil {
		t.tx, err = p.DB.BeginForHandlers(ctx, opts, t.isNested)
	}

	if err != nil {
		t.steps.StepEnded(StepClaim, t.steps.begun, err)
		t.steps.tell()

		return nil, t.failure(ctx, works[0].Wrap(ctx, "beginning a transaction for", err), false)
	}

	t.tx.Batch, t.tx.ShardKey = len(works) > 1, works[0].ShardKey
	t.tx.WantsSpare = !t.tx.Batch && works[0].Former == nil && works[0].consumer.beginsWithSavepoint.Load() // a former identity has two claims
	t.session = session.New(ctx, t.tx, p.DB.Engine, opts)

	if adapted {
		t.isolation = opts.Isolation
		t.session.Adapt(works[0].isolationIsFinal)
	}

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

// prepareCommit writes everything that follows from the functions' results.
func (t *transaction) prepareCommit(ctx context.Context, progress progress) error {
	if err := progress.beforeRun(nil); err != nil {
		return err
	}

	if err := t.callCollected(ctx); err != nil {
		return err
	}

	if err := t.storeOutputs(ctx); err != nil {
		return err
	}

	if err := progress.beforeCommit(); err != nil {
		return err
	}

	return t.deleteMessages(ctx)
}

// deleteMessages deletes stored messages that have nothing left to do, so that they need no transaction afterwards.
func (t *transaction) deleteMessages(ctx context.Context) error {
	var (
		finished []*Work
		keys     []identity.Key
	)

	for _, w := range t.works {
		if w.result.State == claimed && w.Claim.IsLeased() && !w.result.Publishes() && !w.Claim.Ordered {
			finished = append(finished, w)
			keys = append(keys, w.Key)
		}
	}

	if len(keys) == 0 {
		return nil
	}

	err := t.session.ReleaseSpare() // the claim has locked these rows
	if err == nil {
		err = t.p.DB.Ledger.DeleteMessages(ctx, t.tx, keys)
	}

	if err != nil {
		return finished[0].Wrap(ctx, "completing", err)
	}

	for _, w := range finished { // before the commit, since a renewal after it would not find the message
		if err := w.Attempt.BeginDeletion(); err != nil {
			return w.Wrap(ctx, "completing", err)
		}

		t.deleted = append(t.deleted, w)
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

	if err = t.checkBeforeCommit(ctx, first); err == nil {
		err = t.tx.Commit(ctx)
	}

	if errors.Is(err, sql.ErrTxDone) && ctx.Err() == nil {
		err = fmt.Errorf("the handler ended the transaction itself: %w", err)
	}

	if err != nil {
		return first.Wrap(ctx, "committing", err)
	}

	t.committed = true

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
	t.learnIdleLimit()

	if err != nil {
		for _, w := range t.deleted {
			if illegal := w.Attempt.UndoDeletion(); illegal != nil {
				err = errors.Join(err, illegal)
			}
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

		if !t.tx.Batch { // a member may have left its batch, and be in another transaction
			w.Attempt.Unbind()
		}
	}

	t.steps.tell()

	return t.failure(ctx, err, t.lost)
}

// stop rolls back, unless the transaction is committed. After that its events can be processed alone, even if the function of
// another one has committed their claims.
func (t *transaction) stop(err error) {
	t.stopped.Do(func() {
		defer close(t.ended)

		if t.lost = t.tx.End(err); err != nil {
			t.unclaimErr = t.unclaim()
		}
	})
}

func (t *transaction) failure(ctx context.Context, err error, lost bool) error {
	if err == nil {
		return nil
	}

	f := &store.Failure{Err: err, Broken: lost, NoDeadLetters: t.works[0].Claim.Kind == attempt.Plain}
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

// bound returns ctx with the timeout of a transaction.
func (p *Processor) bound(ctx context.Context) (context.Context, context.CancelFunc) {
	if p.Timeout > 0 {
		cause := fmt.Errorf("WithTxTimeout(%s) ended the transaction: %w", p.Timeout, context.DeadlineExceeded)

		return context.WithTimeoutCause(ctx, p.Timeout, cause)
	}

	return ctx, func() {}
}

// hasEnded reports whether ctx has ended. After the deadline it waits for the timer of ctx, because a handler's context has a
// separate timer that may have fired first.
func hasEnded(ctx context.Context) bool {
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		<-ctx.Done()
	}

	return ctx.Err() != nil
}
