package batching_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestADuplicateWithUnpublishedMessagesIsNackedBehindAFailure(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.SQLite)
	first := newStation(t, db)
	n := newNotices(t, first)

	for _, id := range []string{"e1", "e2"} {
		n.refused.Store(id)
		require.ErrorIs(t, first.deliver(delivery(id)).err, errBroken)
	}

	// A new process does not know that the handler publishes, so the duplicates share a batch.
	second := newStation(t, db)
	n = newNotices(t, second)
	n.refused.Store("e1")

	messages := inLine("e1", "e2")
	require.ErrorIs(t, second.together(t, messages...)[0].err, errBroken)
	require.Equal(t, "e2 is nacked", msgstate.IsNacked(messages[1]), true)
	require.Equal(t, "published messages", len(n.UUIDs()), 0)
}
