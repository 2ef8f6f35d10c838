package testdb

import (
	"context"

	"github.com/watermill-inbox/inbox"
)

const endlessNumbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) "

// SlowQuery returns a query for one value that a test is meant to interrupt. On MySQL it takes only 3 s, because the
// server finishes the query, and keeps the transaction's locks until then.
func (db *DB) SlowQuery() string {
	switch db.Engine.Dialect {
	case inbox.SQLite:
		return endlessNumbers + "SELECT max(i) FROM n"
	case inbox.MySQL:
		return "SELECT SLEEP(3)"
	default:
		return "SELECT pg_sleep(60)::text"
	}
}

// SlowRows is like SlowQuery, but returns its first rows at once. They are large enough to leave the server's buffer.
func (db *DB) SlowRows() string {
	switch db.Engine.Dialect {
	case inbox.SQLite:
		return endlessNumbers + "SELECT i FROM n"
	case inbox.MySQL:
		return "SELECT REPEAT('x', 100000) UNION ALL SELECT REPEAT('x', 100000) UNION ALL SELECT SLEEP(3)"
	default:
		return "SELECT repeat('x', 100000) || pg_sleep(i / 3 * 60) FROM generate_series(1, 3) AS i"
	}
}

// UntilInterrupted repeats read, which runs a slow query in a handler's transaction and ends its context soon. On a busy
// machine, that context can end before the query has begun, which does not fail the transaction.
func UntilInterrupted(read func() error) error {
	for {
		err := read()
		if err != context.Canceled && err != context.DeadlineExceeded { //nolint:errorlint // an interruption wraps them
			return err
		}
	}
}
