package batching_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// notices records what passes Inbox.Publisher.
type notices struct {
	running.Recorder

	wrapped message.Publisher
	refused atomic.Value // a UUID that fails once
}

func newNotices(t *testing.T, s *station) *notices {
	t.Helper()

	n := &notices{}
	n.Before = func(_ string, messages ...*message.Message) error {
		if n.refused.CompareAndSwap(messages[0].UUID, "") {
			return errBroken
		}

		return nil
	}
	n.wrapped = fixture.NewPublisher(t, s.ib, "notices", &n.Recorder)

	s.then = func(_ int, msg *message.Message) ([]*message.Message, error) { return nil, n.about(msg) }

	return n
}

func (n *notices) about(msg *message.Message) error {
	return n.wrapped.Publish("notices", message.NewMessageWithContext(msg.Context(), msg.UUID, nil))
}

func TestKeptMessagesOfABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "are published in the order of their key, also for duplicates", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		n := newNotices(t, s)
		n.refused.Store("e3")

		require.ErrorIs(t, s.together(t, inLine("e3", "e1")...)[0].err, errBroken)

		for range 2 { // the second round has nothing left to publish
			requireOK(t, s.together(t, inLine("e3", "e1", "e2")...))
		}

		s.requireRuns(t, map[string]int{"e3": 2, "e1": 1, "e2": 1}) // a consumer's first message ends the batch of its key
		require.Equal(t, "published", n.UUIDs(), []string{"e3", "e1", "e2"})
	})

	testdb.ForEachDialect(t, "do not overtake a message that could not be published", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		n := newNotices(t, s)
		n.refused.Store("e2")

		messages := inLine("e1", "e2", "e3")
		require.ErrorIs(t, s.together(t, messages...)[1].err, errBroken)
		require.Equal(t, "nacked", []bool{msgstate.IsNacked(messages[0]), msgstate.IsNacked(messages[2])}, []bool{false, true})

		requireOK(t, s.together(t, inLine("e2", "e3")...))
		s.requireRuns(t, map[string]int{"e1": 2, "e2": 1, "e3": 1})
		require.Equal(t, "published", n.UUIDs(), []string{"e1", "e2", "e3"})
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
		require.Equal(t, "published", n.UUIDs(), []string{"e1"})
	})

	testdb.ForEachDialect(t, "may come from the function of inbox.Batch", func(t *testing.T, db *testdb.DB) {
		c := newCollector(t, db)
		n := newNotices(t, c.station)
		c.fails = func(_ int, msgs []*message.Message, _ *sql.Tx) error {
			return errors.Join(n.about(msgs[0]), n.about(msgs[1]))
		}
		n.refused.Store("e2")

		require.ErrorIs(t, c.together(t, deliveries("e1", "e2")...)[1].err, errBroken)
		require.Equal(t, "published", n.UUIDs(), []string{"e1"})

		for _, id := range []string{"e2", "e2", "e1"} {
			requireOK(t, []result{c.deliver(message.NewMessageWithContext(context.Background(), id, nil))})
			require.Equal(t, "published after a duplicate of "+id, n.UUIDs(), []string{"e1", "e2"})
		}
	})
}
