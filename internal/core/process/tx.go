package process

import (
	"context"
	"database/sql"
	"sync"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Tx is one handler's view of a possibly shared transaction. The handler's context leads to it.
type Tx struct {
	Work *Work

	transaction *transaction
	steps       stopwatch

	mu          sync.Mutex // guards what follows
	open        bool       // the function is running
	afterCommit []func(context.Context)
	kept        keptMessages
	onceNames   attempt.Names // of inbox.Once
}

// TxAt returns the transaction that code at a position uses, even if it has ended, or nil.
func TxAt(p *attempt.Position) *Tx {
	tx, _ := p.Tx().(*Tx)

	return tx
}

// Abort implements [attempt.Tx].
func (t *Tx) Abort() { t.transaction.tx.End(nil) }

// Open reports whether the function is still running.
func (t *Tx) Open() bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	return t.open
}

// Revoke takes the transaction away from the function, which has returned. It waits for a running statement, but does not
// end the transaction.
func (t *Tx) Revoke() {
	t.setOpen(false)
	t.transaction.session.Settle()
}

func (t *Tx) setOpen(open bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.open = open
}

// SQL returns the transaction itself, for the user's code.
func (t *Tx) SQL() *sql.Tx { return t.SQLX().Tx }

// SQLX is SQL for sqlx.
func (t *Tx) SQLX() *sqlx.Tx {
	_ = t.transaction.session.Expose() // statements fail after that error, and Check returns it

	return t.transaction.tx.SQL
}

// Raw calls the user's function with the driver's connection.
func (t *Tx) Raw(fn func(driverConn any) error) error {
	if err := t.transaction.session.Expose(); err != nil {
		return err
	}

	return t.transaction.tx.Raw(fn)
}

// DB returns the database of the inbox.
func (t *Tx) DB() *store.DB { return t.transaction.p.DB }

// StoreTx returns the transaction for operations of the inbox.
func (t *Tx) StoreTx() *store.Tx { return t.transaction.tx }

// Now returns the time at which a step begins.
func (t *Tx) Now() time.Time { return t.steps.Now() }

// StepEnded adds a step that has just ended.
func (t *Tx) StepEnded(name string, start time.Time, err error) { t.steps.StepEnded(name, start, err) }

// AfterCommit registers a function, unless the one that has the transaction has returned.
func (t *Tx) AfterCommit(fn func(context.Context)) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if !t.open {
		return false
	}

	t.afterCommit = append(t.afterCommit, fn)

	return true
}

// AddOnceName adds the name of a step of inbox.Once, and reports whether the function has no other step of that name yet.
func (t *Tx) AddOnceName(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	return t.onceNames.Add(name)
}

// AfterCommitFuncs returns the registered functions in their order.
func (t *Tx) AfterCommitFuncs() []func(context.Context) {
	t.mu.Lock()
	defer t.mu.Unlock()

	return t.afterCommit
}
