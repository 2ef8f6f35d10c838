package testdb

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// IsMariaDB tells MariaDB from MySQL, either of which may be the server of the engine [MySQL].
func (db *DB) IsMariaDB(t testing.TB) bool {
	t.Helper()

	return db.Engine.Dialect == inbox.MySQL && db.Int(t, "SELECT version() LIKE '%MariaDB%'") == 1
}

// Sequence returns a table expression for MariaDB and MySQL whose column seq has the numbers from 1 to n.
func Sequence(n int) string {
	return fmt.Sprintf(`JSON_TABLE(CONCAT('[0', REPEAT(',0', %d), ']'), '$[*]' COLUMNS (seq FOR ORDINALITY)) AS numbers`, n-1)
}

// IsVitess reports whether the database is an unsharded keyspace, see [servers.UnshardedVitess].
func (db *DB) IsVitess() bool {
	return db.Engine.Dialect == inbox.MySQL && os.Getenv(servers.UnshardedVitess) != "" && !strings.Contains(db.DSN, "ANSI_QUOTES")
}

// requote replaces double quotes with backticks for Vitess, which has no ANSI_QUOTES.
func (db *DB) requote(query string) string {
	if db.IsVitess() {
		return strings.ReplaceAll(query, `"`, "`")
	}

	return query
}
