package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// The server can end a transaction without database/sql noticing: it rolls back after a deadlock, and commits before
// DDL. With autocommit, each later statement of the handler would commit at once, although the claim may be gone. A
// guard prevents that:
//
//  1. The claim calls addGuard. The guard normally begins disengaged, because engaging it costs round trips. While
//     every statement succeeds, the status flags in the server's answers show whether the transaction is open.
//  2. Package session calls Admit before each statement of the handler, and Engage after a failed statement. Admit
//     engages the guard if the statement could end the transaction. The session also calls Engage before statements
//     that the inbox does not see.
//  3. Engaging turns autocommit off until the end of the transaction. If the server ends the transaction after that,
//     later statements begin a second transaction instead of committing.
//  4. IsOpen detects such a second transaction. For a single event, it checks that the event's record still has the
//     transaction's stamp, a random number that the claim has written. For a batch, it checks that a savepoint (the
//     mark) still exists.
//
// For example, a handler ignores a deadlock and sends another INSERT. Engage runs after the failed statement, sees that
// the transaction has ended, and fails with errRolledBack. So the INSERT cannot commit without its claim.

// guard implements [store.Guard].
type guard struct {
	tx          *store.Tx
	engaged     atomic.Bool
	singleShard bool // changeSession has told Vitess to refuse writes to a second shard

	hasClaimLock, isSuspended bool // see suspend.go
}

// addGuard prepares a transaction that has claimed events for their handlers.
func addGuard(ctx context.Context, tx *store.Tx) error {
	if tx.Guard != nil {
		return nil
	}

	tx.Guard = &guard{tx: tx}

	// Engage the guard at once in two cases. Without autocommit, or without readable flags, a disengaged guard cannot
	// see the transaction end. With a wrapped driver, a hook could ask for the transaction in the middle of a
	// statement, when the guard cannot be engaged.
	flags, known := statusFlags(tx)
	showsAutocommit := known && flags&flagAutocommit != 0
	if !showsAutocommit || tx.IsWrapped() {
		return tx.Guard.Engage(ctx)
	}

	return nil
}

func (g *guard) IsEngaged() bool { return g.engaged.Load() }

func (g *guard) Admit(ctx context.Context, mayEndTx bool) error {
	switch {
	case g.IsEngaged():
		return nil
	case hasEnded(g.tx), mayEndTx:
		return g.Engage(ctx)
	default:
		// The guard stays disengaged, but Vitess must still be told to refuse a second shard.
		const endAutocommit = false

		return g.changeSession(ctx, endAutocommit)
	}
}

func (g *guard) Engage(ctx context.Context) error {
	if g.IsEngaged() {
		return nil
	}

	err := g.turnOn(ctx)
	g.engaged.Store(err == nil)

	return err
}

// turnOn turns autocommit off, checks that the transaction has not ended yet, and sets a batch's mark.
func (g *guard) turnOn(ctx context.Context) error {
	endAutocommit, err := hasAutocommit(ctx, g.tx)
	if err != nil {
		return err
	}

	if err := g.changeSession(ctx, endAutocommit); err != nil {
		return err
	}

	// The server's error for a failed statement carries no status flags. The answer to changeSession's SET does, so
	// only now can a rollback show.
	if hasEnded(g.tx) {
		return rollbackError(g.tx)
	}

	if g.tx.Batch {
		return g.tx.Run(ctx, setMark)
	}

	return nil
}

// hasAutocommit reports whether the session has autocommit on. It asks the server only if the flags are unreadable.
func hasAutocommit(ctx context.Context, tx *store.Tx) (bool, error) {
	if flags, known := statusFlags(tx); known {
		return flags&flagAutocommit != 0, nil
	}

	return store.Get[bool](ctx, tx, `SELECT @@autocommit`)
}

// changeSession turns autocommit off if endAutocommit is set. On Vitess, it also forbids writes to a second shard. Both
// changes last until the connection returns to the pool.
func (g *guard) changeSession(ctx context.Context, endAutocommit bool) error {
	var set, restore []string

	if endAutocommit {
		set = append(set, `autocommit = 0`)
		restore = append(restore, `autocommit = 1`)
	}

	// Set the mode even if it is the keyspace's default, because the pool's other users may have changed it. An
	// unsharded keyspace needs the mode too, because a handler could write to another keyspace.
	if k := serverOf(g.tx).keyspace; k != nil && !g.singleShard {
		set = append(set, `transaction_mode = 'single'`)
		g.singleShard = true

		if k.transactionMode != "single" {
			restore = append(restore, `transaction_mode = '`+k.transactionMode+`'`)
		}
	}

	if len(restore) > 0 {
		g.tx.RestoreWith(`SET ` + strings.Join(restore, ", "))
	}

	if len(set) == 0 {
		return nil
	}

	return g.tx.Run(ctx, `SET `+strings.Join(set, ", "))
}

// hasEnded reports whether the answer to the last successful statement showed no transaction.
func hasEnded(tx *store.Tx) bool {
	flags, known := statusFlags(tx)

	return known && flags&flagInTransaction == 0
}

// IsOpen checks that the claim still stands. If the handler of an event outside a batch has committed the claim and
// kept writing, these writes belong to the event, so the transaction counts as open.
func (Engine) IsOpen(ctx context.Context, tx *store.Tx, claimed identity.Key, thorough bool) (bool, error) {
	if err := tx.Guard.Resume(ctx, tx, claimed); err != nil {
		return false, err
	}

	if hasEnded(tx) {
		return false, nil
	}

	if !tx.Guard.IsEngaged() { // with autocommit on, the flags would have shown the end
		return true, nil
	}

	if tx.Batch {
		// On Vitess the savepoint proves less: vtgate accepts the release of any savepoint while a new transaction has
		// not reached a shard. So a thorough check also compares the stamp.
		open, err := isBatchOpen(ctx, tx, claimed)
		needsStampCheck := open && thorough && isVitess(tx)
		if !needsStampCheck {
			return open, err
		}
	}

	err := checkStamp(ctx, tx, claimed)

	return err == nil, err
}

const (
	// The mark is a savepoint that shows whether a batch's transaction is still open: a savepoint disappears with its
	// transaction, whether that commits or rolls back.
	setMark     = `SAVEPOINT inbox_claimed`
	releaseMark = `RELEASE SAVEPOINT inbox_claimed`
	noSavepoint = 1305 // the error number for a savepoint that does not exist

	// stampOf reads the column batch, which has the stamp (a random number) of the transaction that claimed the event.
	stampOf = `SELECT COALESCE(l.batch, 0) FROM {ledger} AS l WHERE l.key = ?[[ AND l.shard_key = ?]]`
)

// isBatchOpen tests whether the batch's savepoint still exists, which detects a commit as well as a rollback. After a
// commit the batch must stop: a later failure would roll back the writes of further handlers, but not their claims.
func isBatchOpen(ctx context.Context, tx *store.Tx, claimed identity.Key) (bool, error) {
	err := tx.Run(ctx, releaseMark)
	if err == nil {
		err = tx.Run(ctx, setMark)
	}

	if errorNumber(err) != noSavepoint {
		return err == nil, err
	}

	err = checkStamp(ctx, tx, claimed)
	if err == nil { // the claim is committed, so the rest of the handler's writes must follow
		err = tx.Run(ctx, `COMMIT`)
	}

	return false, err
}

// checkStamp returns errRolledBack unless the event's row has this transaction's stamp. That the row exists proves
// nothing: after a rollback, a duplicate may have written it.
func checkStamp(ctx context.Context, tx *store.Tx, claimed identity.Key) error {
	found, err := store.Get[string](ctx, tx, stampOf, routedArgs(tx, claimed[:])...)
	if err != nil || found == tx.Stamp {
		return err
	}

	return rollbackError(tx)
}

var errRolledBack = fmt.Errorf(
	"the handler rolled back, or ignored an error that causes a rollback, such as a deadlock: %w",
	sql.ErrTxDone)

func rollbackError(tx *store.Tx) error {
	if isVitess(tx) {
		return fmt.Errorf("%w; Vitess also rolls back after a write to a second shard or keyspace", errRolledBack)
	}

	return errRolledBack
}
