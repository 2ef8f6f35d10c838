package cli

import (
	"context"
	"database/sql"
	"fmt"
	"time"
)

// database is a pool that a command has opened, with the arguments of sql.Open and the inbox's table.
type database struct {
	pool               *sql.DB
	driver, dsn, table string
}

// findObstacle says why the database does not answer, or returns "" if it finds no reason. It opens another connection,
// and sends statements that read no rows, so only a frozen server or a lock makes a statement take longer than limit.
func (d database) findObstacle(ctx context.Context, limit time.Duration) string {
	probe, err := sql.Open(d.driver, d.dsn)
	if err != nil {
		return ""
	}

	defer func() { go probe.Close() }() // Close waits for a statement that hangs

	if d.driver == "sqlite" {
		if hangs(ctx, probe, limit, "SELECT 1 FROM sqlite_master LIMIT 0; BEGIN IMMEDIATE; ROLLBACK") {
			return "the database file is locked; look for a long transaction"
		}

		return ""
	}

	if hangs(ctx, probe, limit, "SELECT 1") {
		return "the database server does not answer; check the server and the network"
	}

	for _, suffix := range []string{"", "_payloads", "_outputs", "_waiting", "_steps", "_upkeep", "_migrations"} {
		table := d.table + suffix
		read := "SELECT 1 FROM " + quoteTable(d.dsn, table) + " LIMIT 0"
		write := "EXPLAIN DELETE FROM " + quoteTable(d.dsn, table) + " WHERE false" // only takes a writer's lock

		if hangs(ctx, probe, limit, read) || hangs(ctx, probe, limit, write) {
			return fmt.Sprintf("the table %q is locked; look for a migration or a long transaction", table)
		}
	}

	return ""
}

// hangs reports whether a statement has no answer within limit. An error, such as a missing table, is an answer.
func hangs(ctx context.Context, db *sql.DB, limit time.Duration, statement string) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	go func() { // SQLite ignores the context while it waits for a lock
		defer cancel()

		_, _ = db.ExecContext(ctx, statement)
	}()

	return sleep(ctx, limit)
}
