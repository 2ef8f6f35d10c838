package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestARequeuedOldLetter(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "ages from its requeue, and is not delayed", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e1")
		db.Exec(t, "UPDATE "+db.Table("inbox")+" SET received_at = '2020-01-01 00:00:00'")
		s.run(t, done, "requeue", "e1")
		s.run(t, done, "status", "--fail-if-stale", "10m")

		letter := testdb.Unfinished(t, s.ib)[0]
		require.Equal(t, "state", letter.State, inbox.StateReceived)
		require.Equal(t, "is due", time.Until(letter.NextAttemptAt) <= 0, true)

		shown, _ := s.run(t, done, "show", keyOf("e1"))
		for _, text := range []string{shown, s.page(t, "event?id="+keyOf("e1"))} {
			require.Contains(t, strings.ToLower(text), "received")
			require.Lacks(t, strings.ToLower(text), "delayed")
		}

		s.awaitStatus(t, "1ms", negative, "billing")
		s.work(t)
	})
}
