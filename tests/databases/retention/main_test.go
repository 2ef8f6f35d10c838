// Package retention_test tests what Run and Purge remove and what they keep, that one process at a time does the upkeep,
// and that nobody has to wait for it. To make rows old, tests change the times in them, because the database's clock
// cannot be changed.
package retention_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	process.Main(childVariable, hangInArchive)
	leaks.Verify(m)
}

// withSmallPool limits the test's connections, because many tests share the server.
func withSmallPool(test func(t *testing.T, db *testdb.DB)) testdb.Test {
	return func(t *testing.T, db *testdb.DB) {
		db.SetMaxOpenConns(8)
		test(t, db)
	}
}
