package testdb

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// IsVitess reports whether the database is an unsharded keyspace, see [servers.UnshardedVitess].
func (db *DB) IsVitess() bool {
	return db.Engine.Dialect == inbox.MySQL && os.Getenv(servers.UnshardedVitess) != "" && !strings.Contains(db.DSN, "ANSI_QUOTES")
}

// Backend opens the MySQL database behind a keyspace, for statements that Vitess refuses, such as CREATE TRIGGER. Without
// Vitess it returns db.
func (db *DB) Backend(t testing.TB) *DB {
	t.Helper()

	if !db.IsVitess() {
		return db
	}

	port, name := db.Int(t, "SELECT @@global.port"), "vt_"+db.Schema+"_0"

	return open(t, db.Engine, fmt.Sprintf("root@tcp(127.0.0.1:%d)/%s?sql_mode=ANSI_QUOTES", port, name), name)
}

// requote replaces double quotes with backticks for Vitess, which has no ANSI_QUOTES.
func (db *DB) requote(query string) string {
	if db.IsVitess() {
		return strings.ReplaceAll(query, `"`, "`")
	}

	return query
}

// freeKeyspaces belong to this process, so packages must be tested one at a time.
var freeKeyspaces = sync.OnceValue(func() chan string {
	names := servers.UnshardedKeyspaces()

	free := make(chan string, len(names))
	for _, name := range names {
		free <- name
	}

	return free
})

// borrowKeyspace opens an empty keyspace, and empties it after the test.
func borrowKeyspace(t testing.TB, e Engine, dsn string) *DB {
	t.Helper()

	name := require.Await(t, "a free keyspace", freeKeyspaces())
	dsn = strings.Replace(dsn, "/test?", "/"+name+"?", 1)
	cleaner := open(t, e, dsn, name)

	t.Cleanup(func() {
		for table := ""; cleaner.QueryRowContext(context.Background(), "SHOW TABLES").Scan(&table) == nil; {
			cleaner.Exec(t, "SET foreign_key_checks = 0; DROP TABLE `"+table+"`")
		}

		freeKeyspaces() <- name
	})

	return open(t, e, dsn, name)
}
