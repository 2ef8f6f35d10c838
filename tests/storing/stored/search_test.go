package stored_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// search returns the ids of the dead letters that each call finds, until the cursor ends.
func search(t testing.TB, ib *inbox.Inbox, q inbox.MessageQuery) (calls []string) {
	t.Helper()

	q.State = inbox.StateDead

	for {
		entries, next, err := ib.SearchMessages(t.Context(), q)
		require.OK(t, err)

		var ids []string

		for _, e := range entries {
			require.Equal(t, "message", e.Message, nil)
			ids = append(ids, e.Event.ID)
		}

		calls = append(calls, strings.Join(ids, " "))

		if q.Cursor = next; next == "" {
			return calls
		}
	}
}

func TestSearchAmongDeadLetters(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "finds literal text in errors and payloads", pollingOften(func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		testdb.Bury(t, ib, billing, orders, errors.New("No Such Host"), deliveries("e1", "e2")...)
		testdb.Bury(t, ib, "mailer", orders, errBroken, message.NewMessage("e3", []byte("\xff\x00 Bär 100%_'")))

		for q, want := range map[inbox.MessageQuery][]string{
			{}:                                {"e3 e2 e1"},
			{Limit: 2}:                        {"e3 e2", "e1"},
			{Consumer: billing}:               {"e2 e1"},
			{Error: "such HOST"}:              {"e2 e1"},
			{Error: "host", Payload: "of e1"}: {"e1"},
			{Payload: "%"}:                    {"e3"},
			{Payload: "\x00 Bär"}:             {"e3"},
			{Payload: "broken"}:               {""}, // only in the history
		} {
			require.Equal(t, fmt.Sprintf("%+v", q), search(t, ib, q), want)
		}

		for _, bad := range []inbox.MessageQuery{{Limit: -1}, {Cursor: "1.2x"}, {Cursor: "-1.2"}} {
			_, _, err := ib.SearchMessages(t.Context(), bad)
			require.ErrorNames(t, err, "MessageQuery.")
		}
	}))

	testdb.ForEach(t, onlySQLite, "stops after 5,000 dead letters, and continues at the cursor", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t)
		testdb.Bury(t, ib, billing, orders, errBroken, delivery("e1"))
		db.Exec(t, `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000)
			INSERT INTO inbox_payloads (key, queue, attempts, dead_at, message) SELECT randomblob(16), queue, 1, dead_at, x'00' FROM n, inbox_payloads`)
		require.Equal(t, "calls", search(t, ib, inbox.MessageQuery{Payload: "of e1"}), []string{"", "e1"})
	})
}
