package cli_test

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheServicesDSNForSQLite(t *testing.T) {
	t.Parallel()

	engines := []testdb.Engine{testdb.SQLite}

	testdb.ForEach(t, engines, "lets commands read beside a handler", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db.WithBusyTimeout(t, 20*time.Millisecond))
		s.bury(t, "order-1")
		db.HoldWriteLock(t)

		for _, args := range [][]string{
			{"status"},
			{"dead"},
			{"search", "order-1"},
			{"show", "order-1"},
			{"migrate"},
			importing("--query=SELECT 'order-2'", "--dry-run"),
		} {
			s.run(t, done, args...)
		}

		for _, findsNothing := range []string{"stale", "unpublished", "given-up"} {
			s.run(t, negative, findsNothing)
		}
	})

	testdb.ForEach(t, engines, "lets inbox copy write to the same file", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "dead")
		s.process(t, "processed")

		c := s.command("migrate")
		c.Args[len(c.Args)-1] = "moved"
		run(t, c, done)

		c = s.command("copy", "--stopped")
		c.Env = append(c.Env, "INBOX_NEW_DSN="+s.dsn(), "INBOX_NEW_TABLE=moved")
		run(t, c, done)
		require.Equal(t, "copied events", db.Count(t, "moved"), 2)
	})
}
