package process

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/pool/session"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Member is one event's part of a [Transaction]. The handler's context leads to it. The methods that a handler can reach are safe for
// concurrent use.
type Member struct {
	Call *Call

	// These fields belong to the transaction's goroutine.
	Outcome      attempt.Outcome
	Record       store.Record                    // the event's existing record, if the claim has found one
	BeforeCommit func(ctx context.Context) error // set by a claimer that has more to write; may be nil
	Collector    Collector                       // may be nil
	err          error                           // if the outcome is Ignored or Failed
	outputs      wire.Outputs
	ran          bool

	transaction *Transaction
	scope       session.Scope // set when the transaction begins
	guarded     bool          // see settings
	steps       *stopwatch
	succeeded   atomic.Bool // the handler has returned no error, so outputs.Returned is final

	mu          sync.Mutex  // guards the fields below, and changes of open
	open        atomic.Bool // the handler is running
	afterCommit []func(context.Context)
	kept        keptMessages
	onceNames   attempt.Names // of the steps of inbox.Once

	afterRollback []func()
	rolledBack    bool // the transaction has ended without committing the event
}

// TxAt returns the transaction that code at a position uses, or nil. The transaction may have ended.
func TxAt(p *attempt.Position) *Member {
	tx, _ := p.Tx().(*Member)

	return tx
}

// RunHandler runs the user's code for a claimed event.
func (tx *Member) RunHandler(ctx context.Context) (err error) {
	t, c := tx.transaction, tx.Call

	tx.ran, tx.steps = true, t.p.Timed.stopwatch(c)
	t.unfinished = tx
	t.running.Store(tx)
	t.Session.BeginCall(tx, t.Store.Batch && c.consumer.cautiousCallsLeft.Load() <= 0) // any failure repeats a batch, so it may omit savepoints

	tx.Grant()
	c.Bind(c.Context, tx)
	defer tx.Revoke()

	if tx.outputs.Returned, err = tx.runUserCode(ctx); err == nil {
		t.unfinished = nil
		tx.succeeded.Store(true)
		c.consumer.learnSavepoints(t.Session.SavepointUse(), t.Store.Batch)
	}

	return err
}

// HasRun reports whether RunHandler was called.
func (tx *Member) HasRun() bool { return tx.ran }

// CheckOpen returns an error if the handler has ended the transaction, or has left it in a state that must not be committed.
func (tx *Member) CheckOpen(ctx context.Context) error {
	return tx.CheckClaim(ctx, false)
}

// CheckClaim is CheckOpen. If thorough, it also detects that the handler has begun another transaction.
func (tx *Member) CheckClaim(ctx context.Context, thorough bool) error {
	if err := tx.Check(); err != nil {
		return err
	}

	open, err := tx.DB().Ledger.IsOpen(ctx, tx.StoreTx(), tx.Call.Event.Key, thorough)
	if err == nil && !open {
		return sql.ErrTxDone
	}

	return err
}

// ErrHeld is the error of an event with the outcome [attempt.Held].
var ErrHeld = fmt.Errorf("inbox: the message waits behind a stored message of its ordering key: %w", ErrSkip)

// Result returns the event's result once the transaction has ended.
func (tx *Member) Result() attempt.Result {
	r := attempt.Result{Outcome: tx.Outcome, Err: tx.err}

	switch tx.Outcome {
	case attempt.Committed:
		r.Tx, r.Outputs, r.Saved = tx, tx.outputs.Returned, tx.outputs
	case attempt.Held:
		r.Err = ErrHeld
	case attempt.Stored:
		r.Collides = tx.collides()
	case attempt.Duplicate:
		outputs, err := wire.DecodeOutputs(tx.Record.Outputs)
		if err != nil {
			return attempt.Failure(fmt.Errorf("inbox: decoding the outputs of event %s: %w", tx.Call.Event.Event, err))
		}

		r.Collides, r.Saved = tx.collides(), outputs
		if tx.Call.MayHaveOutputs { // otherwise an earlier version of the handler has returned them
			r.Outputs = outputs.Returned
		}
	}

	return r
}

// collides reports whether the recorded event has another payload. With a foreign lease, the other inbox reports that.
func (tx *Member) collides() bool {
	return tx.Call.Event.Fingerprint.Differs(tx.Record.Fingerprint) && tx.Call.State().Claim.ForeignLease == nil
}

// Grant lets user code use the transaction.
func (tx *Member) Grant() { tx.open.Store(true) }

// Revoke takes the transaction away from the user's code. It waits for a running statement, but does not end the transaction.
func (tx *Member) Revoke() {
	if !tx.Open() {
		return
	}

	tx.mu.Lock()
	tx.open.Store(false)
	tx.mu.Unlock()

	tx.transaction.Session.Settle()
}

// Open reports whether the handler is still running.
func (tx *Member) Open() bool { return tx.open.Load() }

// Abort implements [attempt.Tx].
func (tx *Member) Abort() { tx.transaction.Store.End(nil) }

// Check returns why the transaction must not be committed, or nil.
func (tx *Member) Check() error { return tx.transaction.Session.Check() }

// SQL returns the transaction for the user's code.
func (tx *Member) SQL() *sql.Tx { return tx.SQLX().Tx }

// SQLX is SQL for sqlx.
func (tx *Member) SQLX() *sqlx.Tx {
	_ = tx.transaction.Session.Expose() // statements fail after that error, and Check returns it

	return tx.transaction.Store.SQL
}

// Raw calls the user's function with the driver's connection.
func (tx *Member) Raw(fn func(driverConn any) error) error {
	if err := tx.transaction.Session.Expose(); err != nil {
		return err
	}

	return tx.transaction.Store.Raw(fn)
}

// Scope returns the handler's serialised access to the transaction.
func (tx *Member) Scope() *session.Scope { return &tx.scope }

// DB returns the database of the inbox.
func (tx *Member) DB() *store.DB { return tx.transaction.p.DB }

// StoreTx returns the transaction for the inbox's own statements.
func (tx *Member) StoreTx() *store.Tx { return tx.transaction.Store }

// Transaction returns the transaction of which tx is a member.
func (tx *Member) Transaction() *Transaction { return tx.transaction }

// GuardsStatements implements [session.Handler].
func (tx *Member) GuardsStatements() bool { return tx.guarded || tx.Call.consumer.guarded.Load() }

// NoteEarlyUnlock implements [session.Handler].
func (tx *Member) NoteEarlyUnlock() {
	tx.transaction.p.Advice.WarnAt(advice.EarlyUnlock, tx.Call.Event.Event, nil)
}

// AfterCommit registers a function, and returns false if the handler has already returned.
func (tx *Member) AfterCommit(fn func(context.Context)) bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()

	if !tx.Open() {
		return false
	}

	tx.afterCommit = append(tx.afterCommit, fn)

	return true
}

func (tx *Member) afterCommitFuncs() []func(context.Context) {
	tx.mu.Lock()
	defer tx.mu.Unlock()

	return tx.afterCommit
}

// AfterRollback calls fn once the transaction has ended without committing the event. If it already has, fn runs at once.
func (tx *Member) AfterRollback(fn func()) {
	tx.mu.Lock()
	tx.afterRollback = append(tx.afterRollback, fn)
	rolledBack := tx.rolledBack
	tx.mu.Unlock()

	if rolledBack {
		tx.runAfterRollback()
	}
}

// runAfterRollback follows such an end of the transaction, and calls each function of AfterRollback once.
func (tx *Member) runAfterRollback() {
	tx.mu.Lock()
	due := tx.afterRollback
	tx.afterRollback, tx.rolledBack = nil, true
	tx.mu.Unlock()

	for _, fn := range due {
		fn()
	}
}

// AddOnceName adds the name of a step of inbox.Once, and reports whether the name is new.
func (tx *Member) AddOnceName(name string) bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()

	return tx.onceNames.Add(name)
}

// BatchFunc is a function for many messages of one transaction, see inbox.Batch.
type BatchFunc func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error

// Collector gathers the messages of a shared transaction for a [BatchFunc].
type Collector interface {
	// Collect reports whether it has taken msg, and will call fn before the commit.
	Collect(tx *Member, fn *BatchFunc, msg *message.Message) bool
}

// CallBatchFunc calls fn with a copy of msg, unless the collector takes the message for a later call.
func (tx *Member) CallBatchFunc(ctx context.Context, fn *BatchFunc, msg *message.Message) error {
	if tx.Call.InTx { // under the middleware, the handler already has a copy of the payload
		msg = msg.CopyWithContext()
		msg.Payload = bytes.Clone(msg.Payload)
	}

	if tx.Collector != nil && tx.Collector.Collect(tx, fn, msg) {
		tx.steps = nil // the shared call is the handler's step

		return nil
	}

	return (*fn)(ctx, tx.SQL(), []*message.Message{msg.CopyWithContext()})
}

// InSavepoint runs fn in a savepoint. If fn returns an error or panics, its writes are undone, and its messages
// and AfterCommit functions are dropped.
func (tx *Member) InSavepoint(fn func(*sql.Tx) error) (err error) {
	savepoint, err := tx.Scope().BeginInTx()
	if err != nil {
		return fmt.Errorf("inbox: InTx: %w", err)
	}

	registered, kept := len(tx.afterCommitFuncs()), false
	endMessages := tx.scopeMessages()

	defer func() {
		if endMessages(kept); kept {
			return
		}

		tx.mu.Lock()
		tx.afterCommit = tx.afterCommit[:min(registered, len(tx.afterCommit))]
		tx.mu.Unlock()

		if undoErr := savepoint.Rollback(); undoErr != nil && !errors.Is(undoErr, sql.ErrTxDone) {
			err = errors.Join(err, undoErr)
		}
	}()

	if err = fn(tx.SQL()); err == nil {
		err = savepoint.Commit()
	}

	tx.transaction.Session.NoteError(err)

	kept = err == nil

	return err
}

// Checkpoint sets a savepoint and returns a function that rolls back to it, which also drops the messages, AfterCommit
// functions and Once names added since. The savepoint lasts until the transaction ends or its level is used again.
func (tx *Member) Checkpoint(level int) (restore func() error, err error) {
	rollBack, err := tx.transaction.Session.Checkpoint(level)
	if err != nil {
		return nil, err
	}

	tx.mu.Lock()
	defer tx.mu.Unlock()

	registered, published, onceNames := len(tx.afterCommit), len(tx.kept.publications), maps.Clone(tx.onceNames)

	return func() error {
		if err := rollBack(); err != nil {
			return err
		}

		tx.mu.Lock()
		defer tx.mu.Unlock()

		tx.afterCommit, tx.onceNames = tx.afterCommit[:min(registered, len(tx.afterCommit))], onceNames
		tx.kept.truncate(published)

		return nil
	}, nil
}
