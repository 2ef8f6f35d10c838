//go:build linux && !sharedservers

package outages_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMessagesAreHeldWhileTheServerPreventsWraparound(t *testing.T) {
	t.Parallel()

	server := servers.StartPrivate(t, servers.NewPostgres(t.TempDir(), "wal_level=logical", "autovacuum=off"))

	db := testdb.Reopen(t, testdb.PQ, server.Addr(), "public")
	db.SetMaxIdleConns(0)
	db.EffectsTable(t)
	db.Exec(t, "ALTER DATABASE template0 ALLOW_CONNECTIONS true")
	db.Exec(t, "SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')") // keeps vacuum from freezing

	requireHeld(t, db, false, "wraparound", func() {
		const nextID = "0x7FF00000" // a million before the wraparound, at the start of a commit log segment

		data := filepath.Join(filepath.Dir(server.LogFile()), "data")
		segment := filepath.Join(data, "pg_xact", "07FF")

		require.OK(t, server.Stop(t.Context()))
		require.OK(t, server.RunTool(t.Context(), "pg_resetwal", "-x", nextID, data))
		require.OK(t, os.WriteFile(segment, make([]byte, 256<<10), 0o600))
		require.OK(t, os.Chmod(segment, 0o666))
		require.OK(t, server.Start(t.Context()))
	}, func() {
		db.Exec(t, "SELECT pg_drop_replication_slot('forgotten')")
		require.OK(t, server.RunTool(t.Context(), "vacuumdb", "--all", "--maintenance-db", server.Addr()))
	})
}
