package batching_test

import (
	"database/sql"
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMessagesOfABatchAreFinishedAtItsCommit(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "so that losing a lease later has no effect", func(t *testing.T, db *testdb.DB) {
		const lease = 3 * time.Second

		ids := numbered(5)
		w := startWorker(t, db, []inbox.SubscriberOption{inbox.WithLease(lease)}, ids...)
		w.together(t, nothing, ids...)
		w.requireShared(t, ids...)

		late := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return w.messages[id].Context().Err() == nil }) // on a busy machine

		require.Equal(t, "stored messages", db.Count(t, "inbox_payloads"), len(w.gates))

		// These messages are still with their handlers, so their leases are renewed. This shows that the time for a
		// renewal of the others has passed.
		latest := "SELECT (extract(epoch FROM max(due_at)) * 1000)::bigint FROM "

		switch db.Engine {
		case testdb.SQLite:
			latest = "SELECT max(due_at) FROM "
		case testdb.MySQL:
			latest = "SELECT timestampdiff(MICROSECOND, '1970-01-01', max(due_at)) DIV 1000 FROM "
		}

		before := db.Int(t, latest+db.Table("inbox_payloads"))
		require.Eventually(t, "two leases pass", func() bool {
			return db.Int(t, latest+db.Table("inbox_payloads")) > before+int(2*lease/time.Millisecond)
		})

		for _, id := range ids {
			if lost := w.messages[id].Context().Err() != nil; lost && !slices.Contains(late, id) {
				t.Errorf("%s was lost when nobody could take it any more", id)
			}

			require.ErrorNames(t, inbox.InTx(w.messages[id].Context(), func(*sql.Tx) error {
				t.Errorf("%s was handled again", id)

				return nil
			}), "second InTx")
		}

		db.RequireOnce(t, ids...)
	})
}
