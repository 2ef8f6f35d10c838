package conformance_test

import (
	"context"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var logged = regexp.MustCompile(`(?m)LOG:  (?:statement|execute [^:]*): (.*)$`)

// loggingPostgres starts a server for this test, which logs its statements, and creates the effects table. sent returns
// the statements since the last call.
func loggingPostgres(t *testing.T, engine testdb.Engine) (db *testdb.DB, sent func() []string) {
	t.Helper()

	server := servers.NewPostgres(t.TempDir())
	require.OK(t, server.Start(t.Context()))
	t.Cleanup(func() { require.OK(t, server.Stop(context.Background())) })

	db = testdb.Reopen(t, engine, server.Addr(), "public")
	db.Exec(t, "ALTER SYSTEM SET autovacuum = off")
	db.Exec(t, "SELECT pg_reload_conf()")
	db.Exec(t, "ALTER DATABASE postgres SET log_statement = 'all'") // affects new connections
	db.SetMaxIdleConns(0)
	db.SetMaxIdleConns(2)
	db.EffectsTable(t)

	read := 0

	return db, func() (queries []string) {
		log, err := os.ReadFile(server.LogFile())
		require.OK(t, err)

		for _, match := range logged.FindAllSubmatch(log[read:], -1) {
			queries = append(queries, string(match[1]))
		}

		read = len(log)

		return queries
	}
}

// withoutReads removes the statements with which SQLite reads, because they stay in the process.
func withoutReads(queries []string) []string {
	return slices.DeleteFunc(queries, func(query string) bool {
		return strings.HasPrefix(query, "PRAGMA") || strings.HasPrefix(query, "SELECT")
	})
}
