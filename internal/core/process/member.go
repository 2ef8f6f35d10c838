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

// Member is one event's part of a [Transaction]. The handler's context leads to it. The methods that a handler can
// reach are safe for concurrent use.
type Member struct {
	Call *Call

	// These fields belong to the transaction's goroutine.
	Outcome      attempt.Outcome
	Record       store.Record                    // the event's existing record, if the claim has found one
	BeforeCommit func(ctx context.Context) error // set by a claimer that has more to write; may be nil
	Collector    Collector                       // may be nil
	err          error                           // set if the outcome is Ignored or Failed
	outputs      wire.Outputs
	ran          bool

	transaction *Transaction
	scope       *session.Scope // set when the transaction begins
	guarded     bool           // see settings
	steps       *stopwatch
	succeeded   atomic.Bool // the handler has returned no error, so outputs.Returned is final

	mu          sync.Mutex  // guards the fields below, and changes of open
	open        atomic.Bool // the handler is running
	afterCommit []func(context.Context)
	kept        keptMessages
	onceNames   attempt.Names // the names of the inbox.Once steps in this call

	afterRollback []func()
	rolledBack    bool // the transaction has ended without committing the event
}

// MemberAt returns the member whose transaction the code at a position uses, or nil. The transaction may have ended.
func MemberAt(p *attempt.Position) *Member {
	m, _ := p.Member().(*Member)

	return m
}

// RunHandler runs the user's code for a claimed event.
func (m *Member) RunHandler(ctx context.Context) (err error) {
	t := m.transaction
	c := m.Call

	m.ran = true
	m.steps = t.p.Timed.stopwatch(c)
	t.unfinished = m
	t.running.Store(m)

	// After any failure, the events of a batch run again, so a batch can do without savepoints.
	mayOmitSavepoints := t.Store.Batch && c.consumer.cautiousCallsLeft.Load() <= 0
	t.Session.BeginCall(m, mayOmitSavepoints)

	m.Grant()
	c.Bind(c.Context, m)
	defer m.Revoke()

	m.outputs.Returned, err = m.runUserCode(ctx)
	if err == nil {
		t.unfinished = nil
		m.succeeded.Store(true)
		c.consumer.learnSavepoints(t.Session.SavepointUse(), t.Store.Batch)
	}

	return err
}

// HasRun reports whether RunHandler was called.
func (m *Member) HasRun() bool { return m.ran }

// CheckOpen returns an error if the handler has ended the transaction, or has left it in a state that must not be
// committed.
func (m *Member) CheckOpen(ctx context.Context) error {
	return m.CheckClaim(ctx, false)
}

// CheckClaim is like CheckOpen. If thorough is set, it also detects that the handler has begun another transaction.
func (m *Member) CheckClaim(ctx context.Context, thorough bool) error {
	if err := m.Check(); err != nil {
		return err
	}

	open, err := m.DB().Ledger.IsOpen(ctx, m.StoreTx(), m.Call.Event.Key, thorough)
	if err == nil && !open {
		return sql.ErrTxDone
	}

	return err
}

// ErrHeld is the error of an event with the outcome [attempt.Held].
var ErrHeld = fmt.Errorf("inbox: the message waits behind a stored message of its ordering key: %w", ErrSkip)

// Result returns the event's result once the transaction has ended.
func (m *Member) Result() attempt.Result {
	r := attempt.Result{Outcome: m.Outcome, Err: m.err}

	switch m.Outcome {
	case attempt.Committed:
		r.Member = m
		r.Outputs = m.outputs.Returned
		r.Saved = m.outputs
	case attempt.Held:
		r.Err = ErrHeld
	case attempt.Stored:
		r.Collides = m.collides()
	case attempt.Duplicate:
		outputs, err := wire.DecodeOutputs(m.Record.Outputs)
		if err != nil {
			return attempt.Failure(fmt.Errorf("inbox: decoding the outputs of event %s: %w", m.Call.Event.Event, err))
		}

		r.Collides = m.collides()
		r.Saved = outputs

		// If the handler has no publisher now, any saved returned messages come from an earlier version of the handler.
		if m.Call.MayHaveOutputs {
			r.Outputs = outputs.Returned
		}
	}

	return r
}

// collides reports whether the recorded event has another payload. With a foreign lease, the other inbox reports that.
func (m *Member) collides() bool {
	return m.Call.Event.Fingerprint.Differs(m.Record.Fingerprint) && m.Call.State().Claim.ForeignLease == nil
}

// Grant lets user code use the transaction.
func (m *Member) Grant() { m.open.Store(true) }

// Revoke takes the transaction away from the user's code. It waits for a running statement, but does not end the
// transaction.
func (m *Member) Revoke() {
	if !m.Open() {
		return
	}

	m.mu.Lock()
	m.open.Store(false)
	m.mu.Unlock()

	m.transaction.Session.Settle()
}

// Open reports whether the handler is still running.
func (m *Member) Open() bool { return m.open.Load() }

// Abort implements [attempt.Member].
func (m *Member) Abort() { m.transaction.Store.End(nil) }

// Check returns why the transaction must not be committed, or nil.
func (m *Member) Check() error { return m.transaction.Session.Check() }

// SQL returns the transaction for the user's code.
func (m *Member) SQL() *sql.Tx { return m.SQLX().Tx }

// SQLX is like [Member.SQL], but returns the transaction as a sqlx.Tx.
func (m *Member) SQLX() *sqlx.Tx {
	_ = m.transaction.Session.Expose() // statements fail after that error, and Check returns it

	return m.transaction.Store.SQL
}

// Raw calls the user's function with the driver's connection.
func (m *Member) Raw(fn func(driverConn any) error) error {
	if err := m.transaction.Session.Expose(); err != nil {
		return err
	}

	return m.transaction.Store.Raw(fn)
}

// Scope returns the handler's serialised access to the transaction.
func (m *Member) Scope() *session.Scope { return m.scope }

// DB returns the database of the inbox.
func (m *Member) DB() *store.DB { return m.transaction.p.DB }

// StoreTx returns the transaction for the inbox's own statements.
func (m *Member) StoreTx() *store.Tx { return m.transaction.Store }

// Transaction returns the transaction of which m is a member.
func (m *Member) Transaction() *Transaction { return m.transaction }

// GuardsStatements implements [session.Handler].
func (m *Member) GuardsStatements() bool { return m.guarded || m.Call.consumer.guarded.Load() }

// NoteEarlyUnlock implements [session.Handler].
func (m *Member) NoteEarlyUnlock() {
	m.transaction.p.Advice.WarnAt(advice.EarlyUnlock, m.Call.Event.Event, nil)
}

// AfterCommit registers a function, and returns false if the handler has already returned.
func (m *Member) AfterCommit(fn func(context.Context)) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	if !m.Open() {
		return false
	}

	m.afterCommit = append(m.afterCommit, fn)

	return true
}

func (m *Member) afterCommitFuncs() []func(context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()

	return m.afterCommit
}

// AfterRollback calls fn once the transaction has ended without committing the event. If it already has, fn runs at
// once.
func (m *Member) AfterRollback(fn func()) {
	m.mu.Lock()
	m.afterRollback = append(m.afterRollback, fn)
	rolledBack := m.rolledBack
	m.mu.Unlock()

	if rolledBack {
		m.runAfterRollback()
	}
}

// runAfterRollback calls each function of AfterRollback once. The transaction must have ended without committing the
// event.
func (m *Member) runAfterRollback() {
	m.mu.Lock()
	due := m.afterRollback
	m.afterRollback = nil
	m.rolledBack = true
	m.mu.Unlock()

	for _, fn := range due {
		fn()
	}
}

// AddOnceName adds the name of a step of inbox.Once, and reports whether the name is new.
func (m *Member) AddOnceName(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	return m.onceNames.Add(name)
}

// BatchFunc is a function for many messages of one transaction, see inbox.Batch.
type BatchFunc func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error

// Collector gathers the messages of a shared transaction for a [BatchFunc].
type Collector interface {
	// Collect reports whether it has taken msg, and will call fn before the commit.
	Collect(m *Member, fn *BatchFunc, msg *message.Message) bool
}

// CallBatchFunc calls fn with a copy of msg, unless the collector takes the message for a later call.
func (m *Member) CallBatchFunc(ctx context.Context, fn *BatchFunc, msg *message.Message) error {
	if m.Call.InTx { // under the middleware, the handler already has a copy of the payload
		msg = msg.CopyWithContext()
		msg.Payload = bytes.Clone(msg.Payload)
	}

	if m.Collector != nil && m.Collector.Collect(m, fn, msg) {
		m.steps = nil // the batch reports its call of fn as the handler step instead

		return nil
	}

	return (*fn)(ctx, m.SQL(), []*message.Message{msg.CopyWithContext()})
}

// InSavepoint runs fn in a savepoint. If fn returns an error or panics, its writes are undone, and its messages
// and AfterCommit functions are dropped.
func (m *Member) InSavepoint(fn func(*sql.Tx) error) (err error) {
	savepoint, err := m.Scope().BeginInTx()
	if err != nil {
		return fmt.Errorf("inbox: InTx: %w", err)
	}

	registered := len(m.afterCommitFuncs())
	kept := false
	endMessages := m.scopeMessages()

	defer func() {
		endMessages(kept)
		if kept {
			return
		}

		m.mu.Lock()
		m.afterCommit = m.afterCommit[:min(registered, len(m.afterCommit))]
		m.mu.Unlock()

		undoErr := savepoint.Rollback()
		if undoErr != nil && !errors.Is(undoErr, sql.ErrTxDone) {
			err = errors.Join(err, undoErr)
		}
	}()

	err = fn(m.SQL())
	if err == nil {
		err = savepoint.Commit()
	}

	m.transaction.Session.NoteError(err)

	kept = err == nil

	return err
}

// Checkpoint sets a savepoint and returns a function that rolls back to it, which also drops the messages, AfterCommit
// functions and Once names added since. The savepoint lasts until the transaction ends or its level is used again.
func (m *Member) Checkpoint(level int) (restore func() error, err error) {
	rollBack, err := m.transaction.Session.Checkpoint(level)
	if err != nil {
		return nil, err
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	registered := len(m.afterCommit)
	published := len(m.kept.publications)
	onceNames := maps.Clone(m.onceNames)

	return func() error {
		if err := rollBack(); err != nil {
			return err
		}

		m.mu.Lock()
		defer m.mu.Unlock()

		m.afterCommit = m.afterCommit[:min(registered, len(m.afterCommit))]
		m.onceNames = onceNames
		m.kept.truncate(published)

		return nil
	}, nil
}
