package store

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Exec runs a statement, and returns the number of rows affected.
func (tx *Tx) Exec(ctx context.Context, statement string, args ...any) (affected int64, err error) {
	err = tx.withGrace(ctx, func(ctx context.Context) (err error) {
		affected, err = tx.exec(ctx, statement, args)

		return err
	})

	return affected, err
}

func (tx *Tx) exec(ctx context.Context, statement string, args []any) (affected int64, err error) {
	var result sql.Result

	if err := tx.sendPreceding(ctx); err != nil {
		return 0, err
	}

	tx.NoteStatement()

	if stmt := tx.prepared(statement); stmt != nil {
		stmt = tx.SQL.StmtContext(ctx, stmt) //nolint:sqlclosecheck // closed with the transaction
		result, err = stmt.ExecContext(tx.statementContext(ctx), args...)
	} else {
		statement, args, err = tx.asText(statement, args)
		if err != nil {
			return 0, tx.db.explain(err)
		}

		result, err = tx.execText(ctx, statement, args)
	}

	if err != nil {
		return 0, tx.db.explain(err)
	}

	return result.RowsAffected()
}

// Run runs a statement whose number of affected rows does not matter.
func (tx *Tx) Run(ctx context.Context, statement string, args ...any) error {
	_, err := tx.Exec(ctx, statement, args...)

	return err
}

// ExecEach runs several statements with the same arguments.
func (tx *Tx) ExecEach(ctx context.Context, statements []string, args ...any) error {
	for _, statement := range statements {
		if err := tx.Run(ctx, statement, args...); err != nil {
			return err
		}
	}

	return nil
}

// mayTakeSnapshot reports whether a query of the inbox may read a table without a lock.
func mayTakeSnapshot(query string) bool {
	locks := strings.HasSuffix(query, "FOR UPDATE") && strings.Count(query, "SELECT") == 1

	return !locks && strings.Contains(query, "FROM")
}

// Each calls row for each row that a statement returns.
func (tx *Tx) Each(ctx context.Context, row func(rows *sql.Rows) error, statement string, args ...any) error {
	return tx.withGrace(ctx, func(ctx context.Context) error { return tx.each(ctx, row, statement, args) })
}

func (tx *Tx) each(ctx context.Context, row func(rows *sql.Rows) error, statement string, args []any) (err error) {
	var rows *sql.Rows

	if mayTakeSnapshot(statement) {
		tx.HasRead.Store(true)
	}

	tx.NoteStatement()

	tx.openResults.Add(1)
	defer tx.openResults.Add(-1)

	if stmt := tx.prepared(statement); stmt != nil {
		stmt = tx.SQL.StmtContext(ctx, stmt) //nolint:sqlclosecheck // closed with the transaction
		rows, err = stmt.QueryContext(tx.statementContext(ctx), args...)
	} else {
		statement, args, err = tx.asText(statement, args)
		if err != nil {
			return tx.db.explain(err)
		}

		rows, err = tx.queryText(ctx, statement, args)
	}

	if err != nil {
		return tx.db.explain(err)
	}
	defer rows.Close()

	for rows.Next() {
		if err := row(rows); err != nil {
			return err
		}
	}

	return tx.db.explain(rows.Err())
}

// Get returns the value that a statement returns, or the zero value if the result has no row.
func Get[T any](ctx context.Context, tx *Tx, statement string, args ...any) (value T, err error) {
	err = tx.Each(ctx, func(rows *sql.Rows) error { return rows.Scan(&value) }, statement, args...)

	return value, err
}

// Rows returns the rows of a statement, each scanned into a T.
func Rows[T any](
	ctx context.Context, tx *Tx, scan func(rows *sql.Rows, row *T) error, statement string, args ...any,
) (found []T, err error) {
	err = tx.Each(ctx, func(rows *sql.Rows) error {
		var row T

		err := scan(rows, &row)
		found = append(found, row)

		return err
	}, statement, args...)

	return found, err
}

// ByKey is like [Rows], for rows that each belong to one event.
func ByKey[T any](
	ctx context.Context, tx *Tx, scan func(rows *sql.Rows, key *identity.Key, row *T) error,
	statement string, args ...any,
) (map[identity.Key]T, error) {
	found := make(map[identity.Key]T)

	err := tx.Each(ctx, func(rows *sql.Rows) error {
		var (
			key identity.Key
			row T
		)

		err := scan(rows, &key, &row)
		found[key] = row

		return err
	}, statement, args...)

	return found, err
}

// ScanValue is the scan function of [Rows] for a single column.
func ScanValue[T any](rows *sql.Rows, value *T) error { return rows.Scan(value) }

// Keys returns the keys that a statement returns. Each row has one or more keys of 16 bytes, concatenated.
func (tx *Tx) Keys(ctx context.Context, statement string, args ...any) (Keys, error) {
	found := make(Keys)

	err := tx.Each(ctx, func(rows *sql.Rows) error {
		var row []byte
		if err := rows.Scan(&row); err != nil {
			return err
		}

		return found.Add(row)
	}, statement, args...)

	return found, err
}

// Record runs a statement that returns an event's record: whether the event is processed, its fingerprint and its
// outputs.
func (tx *Tx) Record(ctx context.Context, statement string, args ...any) (r Record, err error) {
	err = tx.Each(ctx, func(rows *sql.Rows) error {
		r.Known = true

		return rows.Scan(&r.Processed, &r.Fingerprint, &r.Outputs)
	}, statement, args...)

	return r, err
}

// Add adds the concatenated keys of a row.
func (k Keys) Add(row []byte) error {
	if len(row)%len(identity.Key{}) != 0 {
		return fmt.Errorf("%w: %d bytes", identity.ErrNotAKey, len(row))
	}

	for key := range slices.Chunk(row, len(identity.Key{})) {
		k[identity.Key(key)] = true
	}

	return nil
}

var errRawInUse = errors.New("inbox: Raw: the connection is in use by another call")

// Raw calls fn with the driver's connection, which database/sql does not use meanwhile. It fails instead of waiting for
// another call of Raw, because that call may be its own caller.
func (tx *Tx) Raw(fn func(driverConn any) error) (err error) {
	if !tx.raw.TryLock() {
		return errRawInUse
	}
	defer tx.raw.Unlock()

	notCalled := onConn(tx.Conn, func(driverConn any) error {
		returned := false

		defer func() {
			// After a panic, database/sql closes the connection, but first waits for the transaction to end. So end
			// the transaction from another goroutine.
			if !returned {
				go func() { _ = tx.SQL.Rollback() }()
			}
		}()

		err = fn(driverConn)
		returned = true

		// Hide err from database/sql. After a driver.ErrBadConn it would also close the connection and wait for the
		// transaction, although that error may come from another database.
		return nil
	})
	if notCalled != nil {
		return notCalled
	}

	return err
}

// OnConn calls fn with the driver's own connection, without wrappers.
func (tx *Tx) OnConn(fn func(driverConn any) error) error { return tx.db.onDriverConn(tx.Conn, fn) }

// onConn calls fn with the driver's connection. [sql.Conn.Raw] panics if the transaction's context closes the
// connection at the same moment; onConn returns an error instead.
func onConn(conn *sqlx.Conn, fn func(driverConn any) error) (err error) {
	called := false

	defer func() {
		if !called && recover() != nil {
			err = sql.ErrConnDone
		}
	}()

	return conn.Raw(func(driverConn any) error {
		called = true

		return fn(driverConn)
	})
}

// prepared returns the prepared form of a statement, or nil if the statement has to be sent as text.
func (tx *Tx) prepared(statement string) *sql.Stmt {
	stmts := tx.db.prepared.Load()
	if stmts == nil || tx.autocommits() {
		return nil
	}

	routed := tx.ShardKey != nil
	if tx.Inline != nil && !routed { // the engine wants inlined arguments; see Tx.Inline
		return nil
	}

	return (*stmts)[statement]
}

// asText returns the SQL and the arguments to send for a statement that is not prepared.
func (tx *Tx) asText(statement string, args []any) (string, []any, error) {
	if tx.Inline == nil {
		return tx.db.sqlOf(statement), args, nil
	}

	inlined, err := tx.Inline(tx.db.sqlOf(statement), args)

	return inlined, nil, err
}

// statementContext returns the context for a prepared statement. It removes the cancellation for a driver that waits
// for the server anyway; the transaction's context still limits the statement.
func (tx *Tx) statementContext(ctx context.Context) context.Context {
	if tx.db.driver.Load().WaitsForServer {
		return context.WithoutCancel(ctx)
	}

	return ctx
}

// prepareTimeout limits an attempt to prepare the statements. All callers share the attempt, so it cannot use a
// caller's deadline. An attempt that outlasts the limit is abandoned, because its driver may be waiting for a silent
// server.
const prepareTimeout = 10 * time.Second

// prepare prepares the statements that run often, once for the pool; database/sql then prepares each on a connection
// when it is first used there. Concurrent calls share one attempt, so that a burst of messages on a new pool does not
// prepare everything once per message. If it fails, for example because there are no tables yet, the next call tries
// again, and the statements run unprepared.
func (db *DB) prepare(ctx context.Context) {
	if db.Settings.Unprepared || db.prepared.Load() != nil {
		return
	}

	done := db.preparing.DoChan("", func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), prepareTimeout)
		defer cancel()

		return nil, db.addPrepared(ctx, nil, db.Engine.Prepared()...)
	})

	waiting, cancel := context.WithTimeout(ctx, prepareTimeout+lateness)
	defer cancel()

	select {
	case <-done:
	case <-waiting.Done():
		db.preparing.Forget("")
	}
}

// prepareAlso adds a statement that only some servers accept. Until that has succeeded, the statement runs unprepared.
func (db *DB) prepareAlso(ctx context.Context, statement string) {
	before := db.prepared.Load()
	if before == nil || (*before)[statement] != nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()

	_ = db.addPrepared(ctx, before, statement)
}

// addPrepared prepares statements, and adds them to db.prepared. before is the value that the caller has seen there,
// and may be nil. addPrepared does nothing if another call has changed that value since.
func (db *DB) addPrepared(ctx context.Context, before *map[string]*sql.Stmt, statements ...string) error {
	if db.prepared.Load() != before {
		return nil
	}

	added := make(map[string]*sql.Stmt)

	for _, statement := range statements {
		query := db.sqlOf(statement)

		stmt, err := db.Pool.PrepareContext(ctx, query) //nolint:sqlclosecheck // closed by closeStatements
		if err != nil {
			closeStatements(added)

			return err
		}

		added[statement] = stmt
	}

	all := maps.Clone(added)
	if before != nil {
		maps.Copy(all, *before)
	}

	if !db.prepared.CompareAndSwap(before, &all) {
		closeStatements(added)

		return nil
	}

	// An inbox has no Close, and the pool would keep its statements for ever. Closing may block, which a cleanup must
	// not.
	runtime.AddCleanup(db, func(stmts map[string]*sql.Stmt) { go closeStatements(stmts) }, added)

	return nil
}

func closeStatements(stmts map[string]*sql.Stmt) {
	for _, stmt := range stmts {
		_ = stmt.Close()
	}
}
