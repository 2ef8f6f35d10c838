package cli_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestPurgeWithTheDeprecatedArchiveFlag(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.SQLite}, "deletes only archived events", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.broken = false
		s.deliver(t, "e1")

		s.run(t, usage, "purge", "--older-than=0s", "--archive=")
		s.run(t, usage, "purge", "--older-than=0s", "--archive=file:///no/such/folder")

		bucket := "file://" + t.TempDir()
		out, _ := s.run(t, done, "purge", "--older-than=0s", "--archive", bucket, "--json")
		require.Equal(t, "purged", object(t, out)["purged"], any(1.0))

		out, _ = s.run(t, done, "archive", "search", bucket, "--id=e1", "--json")
		require.Equal(t, "archived event", object(t, out)["event_id"], any("e1"))
	})
}
