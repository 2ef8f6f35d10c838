package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Tx is a transaction on a connection of its own.
type Tx struct {
	Session

	SQL *sqlx.Tx

	Batch    bool     // it is for several events
	ShardKey ShardKey // of a routed transaction, or nil
	Shard    string   // of a pinned transaction, or ""

	// Only the engine sets these.

	Stamp  string      // by which Unclaim finds the rows that this transaction has claimed; "" if it needs none
	Status func() byte // returns the transaction's status, as the driver knows it; nil if that is unknown
	Guard  Guard       // set with the first claim; nil if the server needs none

	// Leftovers are the reasons to close the connection after the transaction.
	Leftovers Leftovers
	// HasRead is set by the inbox's own queries, which can fix the transaction's snapshot.
	HasRead atomic.Bool

	// LockTimeout limits each wait for a lock after a batch's claim; 0: the database's setting. The caller requests it before
	// the claim, which may lower it.
	LockTimeout time.Duration

	// WantsSpare asks the claim to set a spare savepoint, if that costs no round trip. See [SpareKeeper].
	WantsSpare bool

	// Inline writes the arguments into a statement, so that the driver does not prepare it. It may be nil. A routed transaction
	// still uses the statements of [Dialect.Prepared].
	Inline func(statement string, args []any) (string, error)

	// Replicated is set by statements that find events on record, if commits wait for a standby. See ConfirmRecord.
	Replicated bool

	// MayCommit is set by Commit and End. Before, an engine may refuse to commit what a handler writes or commits itself.
	// It is a separate allocation, so that a driver's commit hook does not keep the inbox alive.
	MayCommit *atomic.Bool

	db              *DB
	sent            atomic.Int64 // statements
	openResults     atomic.Int32 // of Each; see IfIdle
	backendID       atomic.Int64 // see LearnBackendID; 0 if unknown
	spare           spare
	beforeExec      atomic.Pointer[string]
	restore         atomic.Pointer[restoration]
	raw             sync.Mutex // held by Raw
	stopInterrupter func()
	admitted        bool       // by the gate
	committing      sync.Mutex // held by Commit, which may use the connection after the transaction; guards committed
	committed       bool
	endsOnce        sync.Once
	lost            bool
}

// Guard protects the claims of a transaction on a server that can end the transaction unnoticed, and then commits each later
// statement by itself. Engaging a guard costs round trips, so it stays idle while the inbox sees every statement succeed.
//
// The caller has exclusive use of the connection. After an error, it must roll the transaction back.
type Guard interface {
	// Admit precedes each statement of a handler. mayEndTx says that the statement could end the transaction without
	// failing, which engages the guard.
	Admit(ctx context.Context, mayEndTx bool) error
	// Engage follows a failed statement, and precedes statements that the inbox does not see. Further calls do nothing.
	Engage(ctx context.Context) error
	// IsEngaged is safe for concurrent use.
	IsEngaged() bool
}

// Replicator is an engine on which a commit can be visible before a synchronous standby has it: when the commit's wait for the
// standby is cancelled, which the server reports as success, or when the server restarts during that wait.
type Replicator interface {
	// TouchRecord makes the transaction's commit wait until the standby has an event's record and everything before it.
	TouchRecord(ctx context.Context, tx *Tx, key identity.Key) error
	// AwaitStandby waits until the synchronous standby, if there is any, has a transaction that was just committed.
	AwaitStandby(ctx context.Context, tx *Tx) error
}

// stuckCommit is the duration after which an operator or a watchdog may have cancelled a commit.
const stuckCommit = time.Second

// Commit commits. It returns nil only if the transaction is as durable as the database is configured to make it. ctx is the
// context with which the transaction began.
func (tx *Tx) Commit(ctx context.Context) error {
	tx.committing.Lock()
	defer tx.committing.Unlock()

	tx.MayCommit.Store(true)

	start := time.Now()

	err := tx.SQL.Commit()
	if err == nil {
		tx.committed = true
		err = tx.confirmCommit(ctx, start)
	}

	if err != nil {
		return statementError{err}
	}

	return nil
}

// confirmCommit returns an error if the wait for a standby may have been cut short.
func (tx *Tx) confirmCommit(ctx context.Context, start time.Time) (err error) {
	replicator, ok := tx.db.Engine.(Replicator)
	if !ok {
		return nil
	}

	// The confirmation can be cancelled too. The limit doubles, so that a standby which is merely slow passes.
	for limit := stuckCommit; err == nil && ctx.Err() == nil && time.Since(start) > limit; limit *= 2 {
		start = time.Now()
		err = replicator.AwaitStandby(ctx, tx)
	}

	if err = cmp.Or(ctx.Err(), err); err != nil {
		return fmt.Errorf("the commit was interrupted, and a synchronous standby may not have it: %w", err)
	}

	return nil
}

// ConfirmRecord prepares the ack of an event that the transaction has found on record. If [Tx].Replicated is set, the record
// may be missing on the standby, and the message must not be acked before this transaction is committed.
func (tx *Tx) ConfirmRecord(ctx context.Context, key identity.Key) error {
	if replicator, ok := tx.db.Engine.(Replicator); ok && tx.Replicated {
		return replicator.TouchRecord(ctx, tx, key)
	}

	return nil
}

// End rolls back, which does nothing after a commit, and returns the connection to the pool, unless the transaction has
// failed with an error that makes the connection useless. It reports whether the connection was broken. Further calls do
// nothing.
func (tx *Tx) End(err error) (lost bool) {
	tx.endsOnce.Do(func() {
		tx.committing.Lock()
		committed := tx.committed
		ended := committed || tx.SQL.Rollback() == nil
		tx.committing.Unlock()

		if tx.db.Engine.OneWriter() { // SQLite refuses commits until then. A statement of the handler may still run: OnConn waits for it.
			_ = tx.OnConn(func(any) error {
				tx.MayCommit.Store(true)

				return nil
			})
		}

		// Some drivers close the connection at the end of a statement's context, which is no loss.
		tx.lost = err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled) &&
			(tx.db.isBroken(tx.Conn) || tx.db.isBackendLost(err))

		// Closing a connection of SQLite can lose a database in memory.
		dirty := tx.Leftovers.Remain(committed) && !tx.db.Engine.OneWriter()

		// After a failover, a new connection may reach the new server.
		if dirty || err != nil && tx.db.Engine.ClassifyError(err) == Outage || !tx.restoreSession(ended) {
			tx.db.discard(tx.Conn)
		} else {
			_ = tx.Conn.Close()
		}

		tx.stopInterrupter() // after that, since lib/pq also waits for the server to close the statements of a useless connection

		if tx.admitted {
			tx.db.gate.leave(tx.db.Pool.DB)
		}
	})

	return tx.lost
}

// Leftovers counts the locks and settings that a transaction may leave in its connection's session. The pool's next user
// must not inherit them, so [Tx.End] closes a connection that has leftovers. It is safe for concurrent use.
type Leftovers struct {
	count           atomic.Int32
	unlessCommitted atomic.Bool
}

// Add counts n more leftovers. A negative n reports leftovers that have been removed from the session.
func (l *Leftovers) Add(n int) { l.count.Add(int32(n)) }

// AddUnlessCommitted records a change that the handler is trusted to undo if its transaction commits. In a failed
// transaction, the inbox may have refused the statement that undoes the change.
func (l *Leftovers) AddUnlessCommitted() { l.unlessCommitted.Store(true) }

// Remain reports whether the session may still have leftovers after the transaction.
func (l *Leftovers) Remain(committed bool) bool {
	return l.count.Load() > 0 || !committed && l.unlessCommitted.Load()
}

// restoration is a list of statements that undo session settings, the latest first.
type restoration struct {
	statement string
	next      *restoration
}

// RestoreWith makes End run a statement after the transaction, to undo a session setting.
func (tx *Tx) RestoreWith(statement string) {
	tx.restore.Store(&restoration{statement, tx.restore.Load()})
}

const restoreTimeout = 2 * time.Second

// restoreSession runs the statements of RestoreWith, and reports whether the connection can be reused. A statement may commit, so
// they only run if the transaction is known to have ended: database/sql's own rollback may not have been sent yet.
func (tx *Tx) restoreSession(ended bool) bool {
	r := tx.restore.Load()
	if r == nil || !ended {
		return r == nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), restoreTimeout)
	defer cancel()

	for ; r != nil; r = r.next {
		if _, err := tx.Conn.ExecContext(ctx, r.statement); err != nil {
			return false
		}
	}

	return true
}

// SpareName names the spare savepoint, and the outermost savepoint of a handler's own transactions.
const SpareName = "inbox_1"

// SpareKeeper is a dialect whose statements cost round trips. Its transactions can keep a spare: a savepoint that nobody uses,
// because it was set in advance or was not released. The commit ends the spare at no cost.
type SpareKeeper interface {
	// CanKeepSpare reports, without a round trip, whether a release would succeed and RenewSpare could replace it.
	CanKeepSpare(tx *Tx) bool
	// RenewSpare returns one statement that ends the spare, keeps its writes, and sets a new savepoint of the same name.
	RenewSpare() string
	// ReleaseSpare returns the statement that ends the spare, or "" if writes cost the same inside a savepoint.
	ReleaseSpare() string
}

// spare is the state of a transaction's spare savepoint. It belongs to the goroutine that has the use of the connection.
type spare struct {
	exists  bool
	emptyAt int64 // the value of Tx.sent while no statement has run in the spare; otherwise 0
}

// NoteStatement counts a statement that does not go through Exec or Each.
func (tx *Tx) NoteStatement() { tx.sent.Add(1) }

// Statements returns how many statements the transaction has counted.
func (tx *Tx) Statements() int64 { return tx.sent.Load() }

// KeepSpare records that the innermost savepoint is a spare. In an empty spare, a rollback would undo nothing.
func (tx *Tx) KeepSpare(empty bool) {
	if tx.spare = (spare{exists: true}); empty {
		tx.spare.emptyAt = tx.sent.Load()
	}
}

// TakeSpare hands the spare to the caller. A spare that the caller ignores lasts until the transaction ends, which is harmless.
func (tx *Tx) TakeSpare() (exists, empty bool) {
	taken := tx.spare
	tx.spare = spare{}

	return taken.exists, taken.emptyAt > 0 && taken.emptyAt == tx.sent.Load()
}

// SendOnConn calls send with the driver's connection and the SQL of a statement, for requests that database/sql cannot make.
func (tx *Tx) SendOnConn(statement string, send func(driverConn any, sql string) error) error {
	tx.NoteStatement()

	return tx.db.explain(tx.Raw(func(driverConn any) error { return send(driverConn, tx.db.sqlOf(statement)) }))
}

// PrecedeNextExec makes the next Exec, if there is any, send a statement first.
func (tx *Tx) PrecedeNextExec(statement string) { tx.beforeExec.Store(&statement) }

func (tx *Tx) sendPreceding(ctx context.Context) (err error) {
	if statement := tx.beforeExec.Swap(nil); statement != nil {
		_, err = tx.Exec(ctx, *statement)
	}

	return err
}
