//go:build linux && !sharedservers

package servers_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestAStandbyFollowsAfterAFailoverWithinARecord(t *testing.T) {
	t.Parallel()

	primary := servers.NewPostgres(t.TempDir(), servers.Synchronous()...)
	require.OK(t, primary.Start(t.Context()))
	t.Cleanup(func() { require.OK(t, primary.Kill()) })

	standby, err := primary.StartStandby(t.Context(), t.TempDir())
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, standby.Kill()) })

	psql(t, primary.Addr(), "CREATE TABLE kept AS SELECT 42 AS n")

	// The record is as long as a segment, and the standby loses the segment with its end.
	last := psql(t, primary.Addr(), "SELECT pg_walfile_name(pg_logical_emit_message(true, '', repeat('x', 16 << 20)))")
	data := psql(t, standby.Addr(), "SHOW data_directory")
	require.OK(t, standby.Kill())
	require.OK(t, os.Remove(filepath.Join(data, "pg_wal", last)))

	require.OK(t, primary.FailOver(t.Context(), standby))
	require.Eventually(t, "the standby follows", func() bool {
		return psql(t, primary.Addr(), "SELECT state, sync_state FROM pg_stat_replication") == "streaming|sync"
	})
	psql(t, primary.Addr(), "UPDATE kept SET n = n + 1")
	require.Equal(t, "the value after a commit", psql(t, primary.Addr(), "SELECT n FROM kept"), "43")
}
