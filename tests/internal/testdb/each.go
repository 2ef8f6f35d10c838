package testdb

import (
	"hash/fnv"
	"io"
	"os"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// ForEach runs fn as a subtest for each engine, in parallel. Each subtest has its own database with an effects table.
// sentence says what behaviour fn tests.
func ForEach(t *testing.T, engines []Engine, sentence string, fn func(t *testing.T, db *DB)) {
	t.Helper()
	t.Run(sentence, func(t *testing.T) {
		t.Parallel()

		for _, engine := range engines {
			t.Run(engine.Name, func(t *testing.T) {
				t.Parallel()

				db := Open(t, engine)
				db.EffectsTable(t)
				fn(t, db)
			})
		}
	})
}

// ForEachDialect is ForEach with SQLite and one of the PostgreSQL drivers, for behaviour that does not depend on the driver.
// Some tests use one, and some the other, and half of them run on MariaDB, too. With make test_all each uses all.
// All of them run on a MySQL server that was selected for the run.
func ForEachDialect(t *testing.T, sentence string, fn func(t *testing.T, db *DB)) {
	t.Helper()

	engines := All

	if !running.All() {
		h := fnv.New32a()
		_, _ = io.WriteString(h, t.Name()+sentence)
		engines = []Engine{[]Engine{PQ, PGX}[h.Sum32()%2], SQLite}

		if h.Sum32()/2%2 == 0 || isMySQLSelected() {
			engines = append(engines, MySQL)
		}
	}

	ForEach(t, engines, sentence, fn)
}

func isMySQLSelected() bool {
	return os.Getenv(servers.MySQLVersion) != "" || os.Getenv(servers.MariaDBVersion) != "" || os.Getenv(servers.UnshardedVitess) != ""
}
