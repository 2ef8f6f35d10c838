package store

import "context"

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
