package testdb

import (
	"fmt"
	"testing"

	"github.com/watermill-inbox/inbox"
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
