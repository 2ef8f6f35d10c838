package identities_test

import (
	"io"
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func eventsOf(ids ...string) iter.Seq2[inbox.Event, error] {
	return func(yield func(inbox.Event, error) bool) {
		for _, id := range ids {
			// The time must be ignored: deliveries have none.
			if !yield(inbox.Event{Consumer: "billing", Source: "orders", ID: id, Time: time.Now()}, nil) {
				return
			}
		}
	}
}

func (s *service) requireImport(t *testing.T, want int64, ids ...string) {
	t.Helper()

	n, err := s.Inbox.Import(t.Context(), eventsOf(ids...))
	require.OK(t, err)
	require.Equal(t, "imported", n, want)
}

func TestImport(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, engines, "is repeatable, keeps dead letters, and stops at bad input", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		testdb.Bury(t, s.Inbox, "billing", "orders", io.EOF, newMessage("dead", ""))
		s.requireImport(t, 1002, append(running.Numbered("%d", 1002), "1001", "dead")...)
		s.requireImport(t, 0, "0", "1001")
		s.requireImport(t, 0)
		require.Equal(t, "dead letters", len(testdb.Dead(t, s.Inbox)), 1)

		s.start(t, "billing", "orders", s.write).DeliverIDs(t, "0", "1001", "new")
		db.RequireOnce(t, "new")

		_, err := s.Inbox.Import(t.Context(), eventsOf("a", "null"))
		require.ErrorIs(t, err, inbox.ErrNoEventID)
		require.ErrorNames(t, err, "number 2")

		_, err = s.Inbox.Import(t.Context(), func(yield func(inbox.Event, error) bool) { yield(inbox.Event{}, io.EOF) })
		require.ErrorIs(t, err, io.EOF)
	})
}

func TestImportComparesWithTheService(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, engines, "from another program", func(t *testing.T, db *testdb.DB) {
		const id = "7C9E6679-7425-40DE-944B-E07FC1F900E7"

		deploy(t, db, "billing", "orders", inbox.WithKnownProducers())

		tool := newService(t, db)

		check, err := tool.Inbox.CheckImport(t.Context(), eventsOf(id, "'a'"))
		require.OK(t, err)
		require.Equal(t, "events, mismatches, doubts", []int{int(check.Events), len(check.Mismatches), len(check.Doubts)}, []int{2, 1, 0})
		require.Equal(t, "the first id", check.First[0].ID, strings.ToLower(id))

		tool.requireImport(t, 1, id)
		require.Equal(t, "warnings", len(tool.Log.Errors()), 0)

		service := newService(t, db, inbox.WithKnownProducers())
		service.start(t, "billing", "orders", service.write).DeliverIDs(t, id)
		db.RequireOnce(t, "e1")

		tool.requireImport(t, 2, "'a'", "'b'")
		tool.awaitWarning(t, "may handle again")
		require.ErrorNames(t, tool.Log.Errors()[0].Err, "quotes")
	})
}

// The steps are those of docs/renaming.md.
func TestImportCutOverWithoutDowntime(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	db := testdb.OpenWithEffects(t, testdb.Default())
	s, processed, ids := newService(t, db), db.Table("processed"), running.Numbered("%d", 20)
	db.Exec(t, "CREATE TABLE "+processed+" (id text PRIMARY KEY)")

	handWritten := "WITH new AS (INSERT INTO " + processed + " VALUES ($1) ON CONFLICT DO NOTHING RETURNING id) " +
		"INSERT INTO " + db.Table("effects") + " (event) SELECT id FROM new"
	withBoth := s.start(t, "billing", "orders", func(msg *message.Message) error {
		_, err := s.Inbox.DB().ExecContext(msg.Context(), handWritten, msg.UUID)

		return err
	})

	withBoth.DeliverIDs(t, ids[:2]...)

	for _, id := range ids[:10] { // a process without the inbox
		db.Exec(t, handWritten, id)
	}

	withBoth.DeliverIDs(t, ids[8:12]...)
	s.requireImport(t, 6, ids[:12]...)
	withBoth.DeliverIDs(t, ids[12:15]...)

	final := newService(t, db)
	final.start(t, "billing", "orders", final.write).DeliverIDs(t, ids...)
	withBoth.DeliverIDs(t, ids...)
	s.AwaitOnce(t, ids...)
}
