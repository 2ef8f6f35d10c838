package deprecated_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// populate returns an inbox with the events "done", "dead1", "dead2" and "waiting", and a handler that keeps failing.
func populate(t *testing.T, db *testdb.DB) *inbox.Inbox {
	t.Helper()

	ib := newInbox(t, db)
	require.OK(t, deliver(ib, newMessage("done"), succeed))
	testdb.Bury(t, ib, "billing", "orders", errDeclined, newMessage("dead1"))
	testdb.Bury(t, ib, "billing", "orders", errDeclined, newMessage("dead2"))

	broker := newBroker()
	sub, err := ib.Subscriber("billing", broker, inbox.WithBackoff(time.Hour, time.Hour))
	require.OK(t, err)

	consume(t, ib, "billing", sub, decline)
	running.Publish(t, broker, "orders", newMessage("waiting"))
	awaitBackoff(t, ib, 1)

	return ib
}

func awaitBackoff(t *testing.T, ib *inbox.Inbox, attempts int) {
	t.Helper()

	require.Eventually(t, "the message waits for its next attempt", func() bool {
		waiting := testdb.Entries(t, ib, inbox.Filter{State: inbox.StateWaiting})

		return len(waiting) == 1 && waiting[0].Attempts == attempts
	})
}

func TestListings(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "select, order and limit events", func(t *testing.T, db *testdb.DB) {
		ib, ctx := populate(t, db), t.Context()
		ids := func(entries []inbox.Entry, err error) (ids []string) {
			require.OK(t, err)

			for _, entry := range entries {
				ids = append(ids, entry.Event.ID)
			}

			return ids
		}

		require.Equal(t, "Dead", ids(ib.Dead(ctx, 10)), []string{"dead1", "dead2"})
		require.Equal(t, "Dead with a limit", ids(ib.Dead(ctx, 1)), []string{"dead1"})
		require.Equal(t, "Stale", ids(ib.Stale(ctx, 0)), []string{"waiting"})
		require.Equal(t, "Stale for an hour", ids(ib.Stale(ctx, time.Hour)), nil)
		require.Equal(t, "Search", ids(ib.Search(ctx, "done", 10)), []string{"done"})
		require.Equal(t, "Search without an id", ids(ib.Search(ctx, "", 10)), nil)
		require.Equal(t, "Find without keys", ids(ib.Find(ctx)), nil)

		byKey := []string{"done", "dead1"}
		slices.SortFunc(byKey, func(a, b string) int {
			first, second := keyOf(a), keyOf(b)

			return bytes.Compare(first[:], second[:])
		})
		require.Equal(t, "Find", ids(ib.Find(ctx, keyOf(byKey[1]), keyOf("unknown"), keyOf(byKey[0]))), byKey)

		var payloads []string

		for entry, err := range ib.DeadLetters(ctx) {
			require.OK(t, err)

			payloads = append(payloads, string(entry.Message.Payload))
		}

		require.Equal(t, "DeadLetters", payloads, []string{"order dead1", "order dead2"})

		_, err := ib.Dead(ctx, 0)
		require.ErrorNames(t, err, "limit 0")
		_, err = ib.Search(ctx, "done", 0)
		require.ErrorNames(t, err, "limit 0")
		_, err = ib.Stale(ctx, -time.Second)
		require.ErrorNames(t, err, "-1s")
	})
}

func TestRetryNow(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "ends the backoff and leaves dead letters alone", func(t *testing.T, db *testdb.DB) {
		ib := populate(t, db)

		retried, err := ib.RetryNow(t.Context())
		require.OK(t, err)
		require.Equal(t, "retried without keys", retried, 0)

		retried, err = ib.RetryNow(t.Context(), keyOf("waiting"), keyOf("dead1"), keyOf("done"))
		require.OK(t, err)
		require.Equal(t, "retried", retried, 1)

		awaitBackoff(t, ib, 2)
		require.Equal(t, "dead letters", len(testdb.Dead(t, ib)), 2)
	})
}

func TestRepartition(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "accepts a ledger that stays flat", func(t *testing.T, db *testdb.DB) {
		require.OK(t, newInbox(t, db).Repartition(t.Context()))
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "partitions a ledger and refuses to merge it", func(t *testing.T, db *testdb.DB) {
		flat := newInbox(t, db)
		require.OK(t, deliver(flat, newMessage("e1"), succeed))

		partitioned, err := inbox.New(db.DB, inbox.Postgres, inbox.WithTable(db.Inbox()), inbox.WithPartitioning(24*time.Hour))
		require.OK(t, err)
		require.OK(t, partitioned.Repartition(t.Context()))

		partitions, err := partitioned.Partitions(t.Context())
		require.OK(t, err)
		require.Equal(t, "partitioned", len(partitions) > 1, true)
		require.OK(t, deliver(flat, newMessage("e1"), decline)) // still a duplicate
		require.ErrorNames(t, flat.Repartition(t.Context()), "cannot merge", "inbox copy")
	})
}

func TestSearchDeadLetters(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "returns the same pages as SearchMessages", func(t *testing.T, db *testdb.DB) {
		ib := populate(t, db)

		for query, want := range map[inbox.DeadLetterQuery]int{
			{}:                       2,
			{Limit: 1}:               2,
			{Consumer: "mailer"}:     0,
			{Error: "Card DECLINED"}: 2,
			{Error: "timeout"}:       0,
			{Payload: "order dead1"}: 1,
		} {
			current := inbox.MessageQuery{
				State: inbox.StateDead, Consumer: query.Consumer, Error: query.Error, Payload: query.Payload, Limit: query.Limit,
			}
			found := 0

			for more := true; more; more = query.Cursor != "" {
				entries, next, err := ib.SearchDeadLetters(t.Context(), query)
				require.OK(t, err)

				matches, currentNext, err := ib.SearchMessages(t.Context(), current)
				require.OK(t, err)
				require.Equal(t, "matches", len(matches), len(entries))
				require.Equal(t, "has a next page", currentNext != "", next != "")

				for i, entry := range entries {
					require.Equal(t, "entry", matches[i].Entry, entry)
				}

				found, query.Cursor, current.Cursor = found+len(entries), next, currentNext
			}

			require.Equal(t, "dead letters", found, want)
		}

		for _, bad := range []inbox.DeadLetterQuery{{Limit: -1}, {Cursor: "1.2x"}, {Cursor: "-1.2"}} {
			_, _, err := ib.SearchDeadLetters(t.Context(), bad)
			require.ErrorNames(t, err, "DeadLetterQuery.")
		}
	})
}
