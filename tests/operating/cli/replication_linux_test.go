//go:build linux && !sharedservers

package cli_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// This test follows "Replication" in docs/postgresql.md#partitions.
func TestLogicalReplicationContinuesAfterPartitioning(t *testing.T) {
	t.Parallel()

	server := servers.StartPrivate(t, servers.NewPostgres(t.TempDir(), "wal_level=logical", "max_wal_senders=2", "wal_retrieve_retry_interval=100ms"))

	s := newStation(t, testdb.Reopen(t, testdb.PGX, server.Addr(), "public"))
	s.Exec(t, "CREATE PUBLICATION name FOR TABLE inbox")

	if s.Int(t, "SHOW server_version_num") < 130000 { // which lacks the setting
		s.run(t, failed, "migrate", "--partitioning=24h")

		return
	}

	s.Exec(t, "CREATE DATABASE replica")
	replica := testdb.Reopen(t, testdb.PGX, strings.Replace(server.Addr(), "/postgres?", "/replica?", 1), "public")
	replica.New(t)

	// A subscription that creates its slot on its own server would wait for itself.
	s.Exec(t, "SELECT pg_create_logical_replication_slot('replica', 'pgoutput')")
	replica.Exec(t, "CREATE SUBSCRIPTION replica CONNECTION '"+server.Addr()+"' PUBLICATION name WITH (create_slot = false, copy_data = false)")

	replicate := func(id string, total int) {
		s.process(t, id)
		require.Eventually(t, "the subscriber has "+id, func() bool { return replica.Count(t, "inbox") == total })
	}

	replicate("before", 1)
	s.Exec(t, "ALTER PUBLICATION name SET (publish_via_partition_root = true)")
	s.run(t, done, "migrate", "--partitioning=24h")
	replicate("without a time", 2)

	// The day of the conversion can stay in the default partition, and so can a day that begins within two hours.
	later := time.Now().Add(48 * time.Hour).UnixMilli()
	timed := fmt.Sprintf("%08x-%04x-7000-8000-000000000001", later>>16, later&0xffff)
	replicate(timed, 3)

	partition := s.Lines(t, "SELECT tableoid::regclass::text FROM inbox WHERE event_id = '"+timed+"'")[0]
	require.Lacks(t, partition, "default")
	s.Exec(t, "DROP TABLE "+partition)
	replicate("after the drop", 4)
	require.Equal(t, "the publisher's events", s.Count(t, "inbox"), 3)
}
