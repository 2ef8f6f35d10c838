package publishing_test

import (
	"context"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestOperating(t *testing.T) {
	t.Parallel()

	key := inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "e1"})
	with := func(sentence string, test func(t *testing.T, s *service)) {
		testdb.ForEachDialect(t, sentence, func(t *testing.T, db *testdb.DB) {
			s := newService(t, db)
			s.leaveUnsent(t, "personal")
			test(t, s)
		})
	}

	with("an entry lists kept messages until Erase deletes them", func(t *testing.T, s *service) {
		require.Equal(t, "payload", string(testdb.Entries(t, s.Inbox, inbox.Filter{Keys: []inbox.Key{key}})[0].Outputs[0].Payload), "personal")

		_, err := s.Inbox.Erase(t.Context(), key)
		require.OK(t, err)
		require.OK(t, s.Handle("e1", mustNotRun))
		s.broker.require(t)
	})

	with("retention keeps an event until its messages are out", func(t *testing.T, s *service) {
		require.OK(t, s.Handle("e2", func(context.Context) error { return nil }))
		require.Eventually(t, "the purge of the later event", func() bool {
			_, err := s.Inbox.Purge(t.Context(), 0)
			require.OK(t, err)

			return s.Count(t, "inbox") == 1
		})

		require.OK(t, s.Handle("e1", mustNotRun))
		s.broker.require(t, "paid:personal")
		require.Eventually(t, "the purge", func() bool {
			n, err := s.Inbox.Purge(t.Context(), 0)
			require.OK(t, err)

			return n == 1
		})
		require.Equal(t, "rows of outputs", s.Count(t, "inbox_outputs"), 0)
	})

	with("a copy of the inbox publishes kept messages", func(t *testing.T, s *service) {
		copied := newService(t, testdb.Open(t, testdb.SQLite))

		require.OK(t, s.Inbox.CopyProcessed(t.Context(), copied.Inbox, nil))
		require.OK(t, copied.Handle("e1", mustNotRun))
		copied.broker.require(t, "paid:personal")
	})
}
