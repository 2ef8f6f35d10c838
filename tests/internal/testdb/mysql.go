package testdb

import (
	"fmt"
	"os"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// IsMariaDB tells MariaDB from MySQL, either of which may be the server of the engine [MySQL].
func (db *DB) IsMariaDB(t testing.TB) bool {
	t.Helper()

	return db.Engine.Dialect == inbox.MySQL && db.Int(t, "SELECT version() LIKE '%MariaDB%'") == 1
}

// OnlyMariaDB returns the engine [MySQL] for a test of MariaDB's own features, and no engine if MySQL or Vitess is the server.
func OnlyMariaDB() []Engine {
	if os.Getenv(servers.MySQLVersion) != "" || os.Getenv(servers.UnshardedVitess) != "" {
		return nil
	}

	return []Engine{MySQL}
}

// WithSnapshotCheck opens the same schema with innodb_snapshot_isolation set to "ON" or "OFF", whatever MariaDB's default
// is. On other servers it returns db.
func (db *DB) WithSnapshotCheck(t testing.TB, setting string) *DB {
	t.Helper()

	if !db.IsMariaDB(t) {
		return db
	}

	return Reopen(t, db.Engine, db.DSN+"&innodb_snapshot_isolation="+setting, db.Schema)
}

// HasSnapshotCheck reports whether the pool has MariaDB's innodb_snapshot_isolation on.
func (db *DB) HasSnapshotCheck(t testing.TB) bool {
	t.Helper()

	return db.IsMariaDB(t) && db.Int(t, "SELECT @@innodb_snapshot_isolation") == 1
}

// Sequence returns a table expression for MariaDB and MySQL whose column seq has the numbers from 1 to n.
func Sequence(n int) string {
	return fmt.Sprintf(`JSON_TABLE(CONCAT('[0', REPEAT(',0', %d), ']'), '$[*]' COLUMNS (seq FOR ORDINALITY)) AS numbers`, n-1)
}
