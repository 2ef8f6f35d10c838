package stored_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// buryLarge makes three dead letters, of which the first two do not fit into one page.
func buryLarge(t *testing.T, ib *inbox.Inbox) []inbox.Key {
	t.Helper()

	large := make([]byte, 2<<20)
	testdb.Bury(t, ib, billing, orders, errBroken,
		message.NewMessage("first", large), message.NewMessage("second", large), message.NewMessage("third", nil))

	return keysOf(testdb.Entries(t, ib, inbox.Filter{State: inbox.StateDead, Brief: true}))
}

func TestLargeDeadLetters(t *testing.T) {
	t.Parallel()

	for name, byKey := range map[string]bool{"are listed in parts": false, "are looked up in parts": true} {
		testdb.ForEach(t, testdb.All, name, func(t *testing.T, db *testdb.DB) {
			ib := db.New(t)
			keys := buryLarge(t, ib)

			filter := inbox.Filter{State: inbox.StateDead}
			if byKey {
				filter.Keys = append([]inbox.Key{keys[2]}, keys...) // a repeated key is still listed once
			}

			var listed []string

			for e, err := range ib.Entries(t.Context(), filter) {
				require.OK(t, err)

				listed = append(listed, e.Message.UUID)

				_, err = ib.Erase(t.Context(), keys[1]) // it is listed only if it is already in memory
				require.OK(t, err)
			}

			require.Equal(t, "the dead letters", listed, []string{"first", "third"})
		})
	}

	testdb.ForEach(t, testdb.All, "are archived in parts", func(t *testing.T, db *testdb.DB) {
		batches := make(chan int, 3)
		archive := func(_ context.Context, entries []inbox.Entry) error {
			batches <- len(entries)

			return nil
		}

		ib := db.New(t, inbox.WithArchive(archive), inbox.WithDeadLetterRetention(time.Hour))
		buryLarge(t, ib)
		db.Exec(t, "UPDATE "+db.Table("inbox_payloads")+" SET dead_at = "+at(db, -2*time.Hour))

		fixture.StartUpkeep(t, ib)

		require.Equal(t, "the first batch", require.Await(t, "a batch", batches), 1)
		require.Equal(t, "the second batch", require.Await(t, "a batch", batches), 2)
	})
}
