package batching_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// notices is a publisher behind Inbox.Publisher that records UUIDs.
type notices struct {
	wrapped message.Publisher

	mu      sync.Mutex
	sent    []string
	refused string // a UUID that fails once
}

func newNotices(t *testing.T, s *station) *notices {
	t.Helper()

	var err error

	n := &notices{}
	n.wrapped, err = s.ib.Publisher("notices", n)
	require.OK(t, err)

	s.then = func(_ int, msg *message.Message) ([]*message.Message, error) { return nil, n.about(msg) }

	return n
}

func (n *notices) about(msg *message.Message) error {
	return n.wrapped.Publish("notices", message.NewMessageWithContext(msg.Context(), msg.UUID, nil))
}

func (n *notices) Publish(_ string, messages ...*message.Message) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	if messages[0].UUID == n.refused {
		n.refused = ""

		return errBroken
	}

	n.sent = append(n.sent, messages[0].UUID)

	return nil
}

func (*notices) Close() error { return nil }

func TestKeptMessagesOfABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "are published in the order of their key, also for duplicates", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		n := newNotices(t, s)
		n.refused = "e3"

		require.ErrorIs(t, s.together(t, inLine("e3", "e1")...)[0].err, errBroken)

		for range 2 { // the second round has nothing left to publish
			requireOK(t, s.together(t, inLine("e3", "e1", "e2")...))
		}

		s.requireRuns(t, map[string]int{"e3": 2, "e1": 1, "e2": 1}) // a consumer's first message ends the batch of its key
		require.Equal(t, "published", n.sent, []string{"e3", "e1", "e2"})
	})

	testdb.ForEachDialect(t, "do not overtake a message that could not be published", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		n := newNotices(t, s)
		n.refused = "e2"

		messages := inLine("e1", "e2", "e3")
		require.ErrorIs(t, s.together(t, messages...)[1].err, errBroken)
		require.Equal(t, "nacked", []bool{isNacked(messages[0]), isNacked(messages[2])}, []bool{false, true})

		requireOK(t, s.together(t, inLine("e2", "e3")...))
		s.requireRuns(t, map[string]int{"e1": 2, "e2": 1, "e3": 1})
		require.Equal(t, "published", n.sent, []string{"e1", "e2", "e3"})
	})

	testdb.ForEachDialect(t, "are published once although a neighbour's failure repeats their handler", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		n := newNotices(t, s)
		s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
			if msg.UUID == "e2" {
				return nil, errors.Join(n.about(msg), errBroken)
			}

			return nil, n.about(msg)
		}

		require.ErrorIs(t, s.together(t, deliveries("e1", "e2")...)[1].err, errBroken)
		s.requireRuns(t, times(2, "e1", "e2"))
		require.Equal(t, "published", n.sent, []string{"e1"})
	})

	testdb.ForEachDialect(t, "may come from the function of inbox.Batch", func(t *testing.T, db *testdb.DB) {
		c := newCollector(t, db)
		n := newNotices(t, c.station)
		c.fails = func(_ int, msgs []*message.Message, _ *sql.Tx) error {
			return errors.Join(n.about(msgs[0]), n.about(msgs[1]))
		}
		n.refused = "e2"

		require.ErrorIs(t, c.together(t, deliveries("e1", "e2")...)[1].err, errBroken)
		require.Equal(t, "published", n.sent, []string{"e1"})

		for _, id := range []string{"e2", "e2", "e1"} {
			requireOK(t, []result{c.deliver(message.NewMessageWithContext(context.Background(), id, nil))})
			require.Equal(t, "published after a duplicate of "+id, n.sent, []string{"e1", "e2"})
		}
	})
}
