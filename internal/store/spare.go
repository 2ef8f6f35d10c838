package store

import "context"

// SpareKeeper is a dialect on which setting or releasing a savepoint costs a round trip. Its transactions can keep a
// spare: an unused savepoint that was set in advance or was not released.
//
// When a handler begins a transaction of its own, it gets a savepoint inside the inbox's transaction. A spare saves
// round trips for that savepoint:
//
//  1. A spare arises in one of two ways: the engine sends SAVEPOINT in the same round trip as the claim, or package
//     session does not release a handler's finished savepoint. Both then call [Tx.KeepSpare].
//  2. For the handler's next savepoint, package session calls [Tx.TakeSpare]. If no statement has run in the spare, it
//     serves as it is. Otherwise RenewSpare replaces it.
//  3. The commit ends a remaining spare at no cost.
type SpareKeeper interface {
	// CanKeepSpare reports, without a round trip, whether a finished savepoint may stay as the spare: its release would
	// succeed, and RenewSpare can take the place of that release later.
	CanKeepSpare(tx *Tx) bool
	// RenewSpare returns one statement that ends the spare, keeps its writes, and sets a new savepoint of the same
	// name.
	RenewSpare() string
	// ReleaseSpare returns the statement that ends the spare, or "" if writes cost the same inside a savepoint.
	ReleaseSpare() string
}

// SpareName names the spare savepoint, and the outermost savepoint of a handler's own transactions.
const SpareName = "inbox_1"

// spare is the state of a transaction's spare savepoint. Only the goroutine that is using the connection accesses it.
type spare struct {
	exists  bool
	emptyAt int64 // the value of Tx.sent while no statement has run in the spare; otherwise 0
}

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

// PrecedeNextExec makes the next Exec send a statement first, such as the release of a spare that must not contain that
// Exec's writes. Without another Exec, the statement is never sent.
func (tx *Tx) PrecedeNextExec(statement string) { tx.beforeExec.Store(&statement) }

func (tx *Tx) sendPreceding(ctx context.Context) error {
	statement := tx.beforeExec.Swap(nil)
	if statement == nil {
		return nil
	}

	return tx.Run(ctx, *statement)
}
