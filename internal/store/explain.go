package store

import (
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/advice"
)

// explain wraps the error of one of the inbox's own statements in a statementError, so that classify can tell it from a
// handler's error. It also adds the cause if it is known, and returns nil for nil.
func (db *DB) explain(err error) error {
	if err == nil {
		return nil
	}

	db.checkErrorCode(err)

	if proxied, ok := db.Engine.(Proxied); ok {
		err = proxied.Redact(err)
	}

	if cause, ok := explanations[db.Engine.ClassifyError(err)]; ok {
		err = fmt.Errorf("%w: %w", cause, err)
	}

	return statementError{err}
}

// statementError marks the error of a statement or commit of the inbox.
type statementError struct{ error }

func (e statementError) Unwrap() error { return e.error }

// explanations are the known causes of a failure of the inbox's own statements.
var explanations = map[Meaning]error{
	Missing:    ErrNotMigrated,
	Forbidden:  errForbidden,
	Rerouted:   errRerouted,
	Unprepared: errUnprepared,
}

// errForbidden explains a privilege error of the inbox's own statements. A handler's privilege error is not marked,
// because it may affect only one kind of event.
var errForbidden = errors.New("the inbox's role lacks a privilege, see " + advice.ManualURL + "security.md")

var errRerouted = errors.New("the event's partition is being created " +
	"(if this persists, run ib.Migrate with WithPartitioning as the tables' owner)")

var errUnprepared = errors.New("a proxy such as PgBouncer before 1.21 does not keep prepared statements: " +
	"use inbox.WithoutPreparedStatements and, with pgx, default_query_exec_mode=cache_describe")
