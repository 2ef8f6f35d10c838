package cli_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestPurge(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "archives what leaves, and finds it there", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)

		s.process(t, "e0", "e1", "e2")

		bucket := "file://" + t.TempDir()
		out, _ := s.run(t, done, "purge", "--older-than=1h", "--yes")
		require.Contains(t, out, "0 purged")
		_, _ = s.run(t, done, "archive", "export", bucket, "--older-than=0s", "--yes")
		require.Equal(t, "rows", s.Count(t, "inbox"), 0)

		out, _ = s.run(t, done, "archive", "search", bucket, "--id=e1", "--consumer=billing", "--source=orders", "--json")
		require.Equal(t, "event", object(t, out)["event_id"], any("e1"))

		out, _ = s.run(t, done, "archive", "search", bucket, "--from="+time.Now().Add(-24*time.Hour).Format(time.DateOnly))
		require.Equal(t, "lines", strings.Count(out, "\n") >= 3, true)
		_, complaint := s.run(t, negative, "archive", "search", bucket, "--id=nobody")
		requireLine(t, complaint, "nothing in the archive")
		_, complaint = s.run(t, usage, "archive", "export", "file:///no/such/folder", "--older-than=0s")
		requireLine(t, complaint, "/no/such/folder")

		s.process(t, "e9")
		_, _ = s.run(t, done, "archive", "export", bucket, "--older-than=0s", "--yes", "--prefix=prod/billing")
		_, complaint = s.run(t, negative, "archive", "search", bucket, "--id=e9")
		requireLine(t, complaint, "--prefix")
		out, _ = s.run(t, done, "archive", "search", bucket, "--id=e9", "--prefix=prod/billing", "--json")
		require.Equal(t, "event of a service with a prefix", object(t, out)["event_id"], any("e9"))

		damaged := "20010101T000000.000Z-20010101T000000.000Z-X.jsonl.gz"
		require.OK(t, os.WriteFile(filepath.Join(strings.TrimPrefix(bucket, "file://"), damaged), []byte("nonsense"), 0o600))
		out, complaint = s.run(t, failed, "archive", "search", bucket, "--id=e1", "--json")
		require.Equal(t, "event behind a damaged object", object(t, out)["event_id"], any("e1"))
		requireLine(t, complaint, damaged)
	})
}

func TestPartitions(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "are listed", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db, inbox.WithPartitioning(24*time.Hour))
		s.process(t, "e1")

		out, _ := s.run(t, done, "partitions")
		require.Contains(t, out, "empty")
		require.Contains(t, out, "inbox_p_default")
		require.Equal(t, "what is said about the default partition", strings.Contains(out[strings.Index(out, "inbox_p_default"):], "empty"), false)
		out, _ = s.run(t, done, "partitions", "--json")
		require.Equal(t, "fields", slices.Sorted(maps.Keys(object(t, strings.SplitAfter(out, "\n")[0]))), []string{
			"bytes", "from", "name", "newest_processed", "rows", "to", "unprocessed",
		})
	})
	testdb.ForEach(t, pgxAndSQLite, "are none", func(t *testing.T, db *testdb.DB) {
		_, complaint := newStation(t, db).run(t, negative, "partitions")
		requireLine(t, complaint, "no partitions")
	})
}

func TestTheArchiveFindsLongAndUnprintableIDs(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))

	long := strings.Repeat("x", 300)
	ids := []string{long + "1", long + "2", "order\u00a017"}
	s.process(t, ids...)

	bucket := "file://" + t.TempDir()
	s.run(t, done, "archive", "export", bucket, "--older-than=0s", "--yes")

	for _, id := range ids {
		out, _ := s.run(t, done, "archive", "search", bucket, "--id", id, "--json")
		require.Equal(t, "key", object(t, out)["key"], any(keyOf(id)))
		s.run(t, negative, "archive", "search", bucket, "--id", id, "--consumer=mailer")
	}

	s.run(t, negative, "archive", "search", bucket, "--id", long+"3")
}
