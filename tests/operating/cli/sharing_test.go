package cli_test

import (
	"context"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestPurgeBesideAnArchive(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "is refused, and both remedies work", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, func(d *timing.Durations) { d.Settle = time.Millisecond })

		s := newStation(t, db, inbox.WithArchive(func(context.Context, []inbox.Entry) error { return nil }))
		s.process(t, "e1")
		require.Eventually(t, "the consumer's record", func() bool {
			names, err := s.ib.Consumers(t.Context())

			return err == nil && len(names) == 1
		})

		_, complaint := s.run(t, failed, "purge", "--older-than", "0s", "--yes")
		require.Contains(t, complaint, `"billing" archives`, "inbox archive export", "retired")
		require.Equal(t, "records", db.Count(t, "inbox"), 1)

		s.run(t, done, "archive", "export", "file://"+t.TempDir(), "--older-than", "0s", "--yes")
		require.Equal(t, "records after the export", db.Count(t, "inbox"), 0)

		s.process(t, "e2")
		s.run(t, done, "mark", "billing", "retired") // inbox status does not list the consumer, which had no heartbeat
		s.run(t, done, "purge", "--older-than", "0s", "--yes")
		require.Equal(t, "records after the purge", db.Count(t, "inbox"), 0)
	})
}
