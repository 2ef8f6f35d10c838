package batching_test

import (
	"runtime"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestPickedHandlerSharesBatchesAcrossGarbageCollections(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.OpenWithEffects(t, testdb.SQLite))
	s.mw = inbox.Pick(func(*message.Message) (*inbox.Inbox, error) {
		runtime.GC()

		return s.ib, nil
	})(s.handle)

	requireOK(t, s.together(t, deliveries("e1", "e2")...))
	s.requireShared(t, "e1", "e2")
	require.Equal(t, "effects", s.db.Effects(t), times(1, "e1", "e2"))
}
