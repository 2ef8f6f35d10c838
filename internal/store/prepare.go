package store

import (
	"context"
	"database/sql"
	"maps"
	"runtime"
	"time"
)

// prepareTimeout limits preparing. All callers wait for the same attempt, so it cannot follow the deadline of one. An
// attempt that takes longer is left alone, since its driver may wait for a silent server.
const prepareTimeout = 10 * time.Second

// prepare prepares the statements that run often, once for the pool; database/sql then prepares each on a connection when
// it is first used there. Concurrent calls share one attempt, so that a burst of messages on a new pool does not prepare
// everything once per message. If it fails, for example because there are no tables yet, the next call tries again, and
// the statements run unprepared.
func (db *DB) prepare(ctx context.Context) {
	if db.Settings.Unprepared || db.prepared.Load() != nil {
		return
	}

	done := db.preparing.DoChan("", func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), prepareTimeout)
		defer cancel()

		return nil, db.prepareAll(ctx)
	})

	waiting, cancel := context.WithTimeout(ctx, prepareTimeout+lateness)
	defer cancel()

	select {
	case <-done:
	case <-waiting.Done():
		db.preparing.Forget("")
	}
}

func (db *DB) prepareAll(ctx context.Context) error {
	if db.prepared.Load() != nil { // by an attempt that has just ended
		return nil
	}

	stmts := make(map[string]*sql.Stmt)

	for _, statement := range db.Engine.Prepared() {
		stmt, err := db.Pool.PrepareContext(ctx, db.sqlOf(statement)) //nolint:sqlclosecheck // closed by closeStatements
		if err != nil {
			closeStatements(stmts)

			return err
		}

		stmts[statement] = stmt
	}

	db.prepared.Store(&stmts)

	// An inbox has no Close, and the pool would keep its statements for ever. Closing may block, which a cleanup must not.
	runtime.AddCleanup(db, func(stmts map[string]*sql.Stmt) { go closeStatements(stmts) }, stmts)

	return nil
}

// prepareAlso adds a statement that only some servers accept. Until that has succeeded, the statement runs unprepared.
func (db *DB) prepareAlso(ctx context.Context, statement string) {
	before := db.prepared.Load()
	if before == nil || (*before)[statement] != nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()

	stmt, err := db.Pool.PrepareContext(ctx, db.sqlOf(statement)) //nolint:sqlclosecheck // closed by closeStatements
	if err != nil {
		return
	}

	added, all := map[string]*sql.Stmt{statement: stmt}, maps.Clone(*before)
	if all[statement] = stmt; !db.prepared.CompareAndSwap(before, &all) {
		closeStatements(added)

		return
	}

	runtime.AddCleanup(db, func(stmts map[string]*sql.Stmt) { go closeStatements(stmts) }, added)
}

func closeStatements(stmts map[string]*sql.Stmt) {
	for _, stmt := range stmts {
		_ = stmt.Close()
	}
}
