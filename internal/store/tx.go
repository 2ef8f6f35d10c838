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

// Tx is a transaction and the connection that it runs on. The caller must call [Tx.End], also after a commit.
type Tx struct {
	Connection

	SQL *sqlx.Tx // nil if [DB.Autocommit] runs statements without a transaction

	Batch    bool     // the transaction handles several events
	ShardKey ShardKey // routes the statements to a shard; nil without routing
	Shard    string   // the shard to which the transaction is pinned, or ""

	// Only the engine sets Stamp, Status and Guard.

	Stamp  string      // identifies the rows that this transaction has claimed, for Unclaim; may be ""
	Status func() byte // returns the driver's transaction status; nil if the driver does not tell
	Guard  Guard       // set with the first claim; nil if the server needs none

	// Leftovers are the reasons to close the connection after the transaction.
	Leftovers Leftovers
	// HasRead is set by the inbox's own queries, which may have taken the transaction's snapshot.
	HasRead atomic.Bool

	// LockTimeout limits each wait for a lock after a batch's claim; 0 keeps the database's setting. The caller sets it
	// before the claim, and the claim may lower it.
	LockTimeout time.Duration

	// WantsSpare asks the claim to set a spare savepoint, if that costs no round trip. See [SpareKeeper].
	WantsSpare bool

	// Inline writes the arguments into a statement, so that the driver does not prepare it. It may be nil. A routed
	// transaction still uses the statements of [Dialect.Prepared].
	Inline func(statement string, args []any) (string, error)

	// Replicated is set by statements that find events on record, if commits wait for a standby. See ConfirmRecord.
	Replicated bool

	// MayCommit lets an engine refuse a commit that comes from the handler's own SQL. Such an engine creates the flag,
	// and Commit and End set it to true; with other engines it is nil. It is a separate allocation, so that a driver's
	// commit hook does not keep the inbox alive.
	MayCommit *atomic.Bool

	db              *DB
	admission       Admission // zero for the inbox's own transactions
	poolWaits       int64     // BlocksPool ignores the serviceWaits up to this count
	stopInterrupter func()    // see interruptIfLate and beginSQL
	inMemory        bool      // see MemoryEngine
	hasGrace        bool      // see withGrace

	sent        atomic.Int64 // counts statements
	openResults atomic.Int32 // counts the results that Each has open; see IfIdle
	backendID   atomic.Int64 // see LearnBackendID; 0 if unknown
	raw         sync.Mutex   // held by Raw
	spare       spare
	beforeExec  atomic.Pointer[string]      // see PrecedeNextExec
	restore     atomic.Pointer[restoration] // see RestoreWith

	committing sync.Mutex // held by Commit, which may still use the connection after the transaction; guards committed
	committed  bool
	endsOnce   sync.Once
	lost       bool // the result of End
}

// Guard protects the claims of a transaction on a server that can end the transaction unnoticed, and then commits each
// later statement by itself. Engaging a guard costs round trips, so it stays disengaged while the inbox sees every
// statement succeed. The caller of its methods has exclusive use of the connection, and must roll back after an error.
type Guard interface {
	// Admit is called before each statement of a handler. mayEndTx says that the statement could end the transaction
	// without failing, which engages the guard.
	Admit(ctx context.Context, mayEndTx bool) error
	// Engage turns the guard on. It is called after a failed statement, and before statements that the inbox does not
	// see. Further calls do nothing.
	Engage(ctx context.Context) error
	// IsEngaged reports whether the guard is on. It is safe for concurrent use.
	IsEngaged() bool
}

// Replicator is an engine on which a commit can be visible before a synchronous standby has it: when the commit's wait
// for the standby is cancelled, which the server reports as success, or when the server restarts during that wait.
type Replicator interface {
	// TouchRecord makes the transaction's commit wait until the standby has an event's record and everything before it.
	TouchRecord(ctx context.Context, tx *Tx, key identity.Key) error
	// AwaitStandby waits until the synchronous standby, if there is any, has a transaction that was just committed.
	AwaitStandby(ctx context.Context, tx *Tx) error
}

// stuckCommit is the duration after which a commit is suspect, because an operator or a watchdog may have cancelled it.
const stuckCommit = time.Second

// Commit commits the transaction. It returns nil only if the transaction is as durable as the database is configured to
// make it. ctx must be the context with which the transaction began.
func (tx *Tx) Commit(ctx context.Context) error {
	tx.committing.Lock()
	defer tx.committing.Unlock()

	if tx.inMemory && ctx.Err() != nil { // beginSQL's rollback may not have begun yet
		return statementError{ctx.Err()}
	}

	if tx.MayCommit != nil {
		tx.MayCommit.Store(true)
	}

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

	// A slow commit may have been cancelled, so wait for the standby again. That wait can be cancelled too, so repeat
	// it until a wait is short. The limit doubles, so that a standby which is merely slow passes.
	for limit := stuckCommit; err == nil && ctx.Err() == nil && time.Since(start) > limit; limit *= 2 {
		start = time.Now()
		err = replicator.AwaitStandby(ctx, tx)
	}

	err = cmp.Or(ctx.Err(), err)
	if err != nil {
		return fmt.Errorf("the commit was interrupted, and a synchronous standby may not have it: %w", err)
	}

	return nil
}

// ConfirmRecord prepares the ack of an event that the transaction has found on record. If [Tx].Replicated is set, the
// record may be missing on the standby, and the message must not be acked before this transaction is committed.
func (tx *Tx) ConfirmRecord(ctx context.Context, key identity.Key) error {
	if replicator, ok := tx.db.Engine.(Replicator); ok && tx.Replicated {
		return replicator.TouchRecord(ctx, tx, key)
	}

	return nil
}

// End rolls the transaction back unless it is committed, and gives up the connection. err is the error with which the
// transaction has failed, or nil. End reports whether the connection was broken. It is safe for concurrent use, and
// further calls only return the first result.
func (tx *Tx) End(err error) (lost bool) {
	tx.endsOnce.Do(func() { tx.lost = tx.end(err) })

	return tx.lost
}

func (tx *Tx) end(err error) (lost bool) {
	db := tx.db

	tx.committing.Lock()
	committed := tx.committed
	ended := committed
	if !committed {
		ended = tx.SQL.Rollback() == nil
	}
	tx.committing.Unlock()

	// Let the connection's next user commit; see MayCommit. OnConn waits for a running statement of the handler, so
	// that this statement cannot commit.
	if db.Engine.OneWriter() {
		_ = tx.OnConn(func(any) error {
			if tx.MayCommit != nil {
				tx.MayCommit.Store(true)
			}

			return nil
		})
	}

	// Some drivers close the connection when a statement's context ends. That does not count as a broken connection.
	contextEnded := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	if err != nil && !contextEnded {
		lost = db.isBroken(tx.Conn) || db.isBackendLost(err)
	}

	// SQLite's connection is kept despite leftovers, because closing it can lose an in-memory database.
	hasLeftovers := tx.Leftovers.Remain(committed) && !db.Engine.OneWriter()
	// Discard the connection of a server that has failed: after a failover, a new connection may reach the new server.
	serverFailed := err != nil && db.Engine.ClassifyError(err) == Outage

	reusable := !hasLeftovers && !serverFailed
	if reusable {
		reusable = tx.restoreSession(ended)
	}

	if reusable {
		_ = tx.Conn.Close() // returns it to the pool
	} else {
		db.discard(tx.Conn)
	}

	tx.stopInterrupter() // only now, because lib/pq also waits for the server while it closes a connection's statements

	tx.admission.end()

	return lost
}

// Leftovers counts the locks and settings that a transaction may leave in its connection's session. The pool's next
// user must not inherit them, so [Tx.End] closes a connection that has leftovers. It is safe for concurrent use.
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
	return l.count.Load() > 0 || (!committed && l.unlessCommitted.Load())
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

// restoreSession runs the statements of RestoreWith, and reports whether the connection can be reused. Such a statement
// may commit, so it runs only if the transaction is known to have ended: database/sql's own rollback may not have been
// sent yet.
func (tx *Tx) restoreSession(ended bool) bool {
	r := tx.restore.Load()
	if r == nil {
		return true
	}

	if !ended {
		return false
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

// SpareKeeper is a dialect whose statements cost round trips. Its transactions can keep a spare: an unused savepoint
// that was set in advance or was not released. The commit ends the spare at no cost.
type SpareKeeper interface {
	// CanKeepSpare reports, without a round trip, whether a release would succeed and RenewSpare could replace it.
	CanKeepSpare(tx *Tx) bool
	// RenewSpare returns one statement that ends the spare, keeps its writes, and sets a new savepoint of the same
	// name.
	RenewSpare() string
	// ReleaseSpare returns the statement that ends the spare, or "" if writes cost the same inside a savepoint.
	ReleaseSpare() string
}

// spare is the state of a transaction's spare savepoint. Only the goroutine that is using the connection accesses it.
type spare struct {
	exists  bool
	emptyAt int64 // the value of Tx.sent while no statement has run in the spare; otherwise 0
}

// NoteStatement counts a statement that does not go through Exec or Each.
func (tx *Tx) NoteStatement() { tx.sent.Add(1) }

// Statements returns how many statements the transaction has counted.
func (tx *Tx) Statements() int64 { return tx.sent.Load() }

// KeepSpare records that the innermost savepoint is a spare. empty says that a rollback to it would undo nothing.
func (tx *Tx) KeepSpare(empty bool) {
	tx.spare = spare{exists: true}
	if empty {
		tx.spare.emptyAt = tx.sent.Load()
	}
}

// TakeSpare reports whether there is a spare, and forgets it. If the caller does not use the spare, it lasts until the
// transaction ends, which is harmless.
func (tx *Tx) TakeSpare() (exists, empty bool) {
	taken := tx.spare
	tx.spare = spare{}

	return taken.exists, taken.emptyAt > 0 && taken.emptyAt == tx.sent.Load()
}

// SendOnConn calls send with the driver's connection and the SQL of a statement, for requests that database/sql cannot
// make.
func (tx *Tx) SendOnConn(statement string, send func(driverConn any, sql string) error) error {
	tx.NoteStatement()

	return tx.db.explain(tx.Raw(func(driverConn any) error { return send(driverConn, tx.db.sqlOf(statement)) }))
}

// PrecedeNextExec makes the next Exec send a statement first. Without another Exec, the statement is never sent.
func (tx *Tx) PrecedeNextExec(statement string) { tx.beforeExec.Store(&statement) }

func (tx *Tx) sendPreceding(ctx context.Context) error {
	statement := tx.beforeExec.Swap(nil)
	if statement == nil {
		return nil
	}

	return tx.Run(ctx, *statement)
}
