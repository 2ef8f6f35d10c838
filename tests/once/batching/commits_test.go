package batching_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func (n *notices) requireSent(t *testing.T, want ...string) {
	t.Helper()

	require.Equal(t, "published", slices.Compact(slices.Sorted(slices.Values(n.UUIDs()))), want)
}

// newCommittingStation returns a station whose handler publishes, and then calls commit if the event's id ends in e2.
func newCommittingStation(t *testing.T, db *testdb.DB, commit func(ctx context.Context, s *station) error) (*station, *notices) {
	t.Helper()

	s := newStation(t, db)
	n := newNotices(t, s)
	s.then = func(_ int, msg *message.Message) ([]*message.Message, error) {
		if err := n.about(msg); err != nil || !strings.HasSuffix(msg.UUID, "e2") {
			return nil, err
		}

		return nil, commit(msg.Context(), s)
	}

	return s, n
}

func TestCommitInABatch(t *testing.T) {
	t.Parallel()

	ids := numbered(3)

	for statement, engines := range map[string][]testdb.Engine{"COMMIT AND CHAIN": testdb.Servers, "CREATE TABLE extra (n integer)": {testdb.MySQL}} {
		testdb.ForEach(t, engines, statement+" through Inbox.DB leaves the batch first", func(t *testing.T, db *testdb.DB) {
			var committed atomic.Int32 // by the inbox, and not only by the statement

			s, n := newCommittingStation(t, db, func(ctx context.Context, s *station) error {
				inbox.AfterCommit(ctx, func(context.Context) { committed.Add(1) })

				_, err := s.ib.DB().ExecContext(ctx, statement)

				return err
			})

			requireOK(t, s.together(t, deliveries(ids...)...))
			require.Equal(t, "commits of e2", committed.Load(), 1)
			db.RequireOnce(t, ids...)
			n.requireSent(t, ids...)
		})
	}

	testdb.ForEach(t, testdb.Servers, "on the sql.Tx, and a new transaction, lose nothing", func(t *testing.T, db *testdb.DB) {
		s, n := newCommittingStation(t, db, func(ctx context.Context, _ *station) error {
			return errors.Join(execInTx(ctx, "COMMIT"), execInTx(ctx, "BEGIN"))
		})

		// On PostgreSQL, this holds only if the batch does not fail, as it does when the machine stalls.
		require.Eventually(t, "a batch with all effects and messages", func() bool {
			round := watermill.NewUUID()
			before := len(n.UUIDs())
			s.mw = s.ib.Middleware(s.handle)
			requireOK(t, s.together(t, deliveries(round+"e1", round+"e2", round+"e3")...))

			return len(n.UUIDs()) == before+3 && db.Effects(t)[round+"e3"] == 1
		})
	})

	testdb.ForEach(t, testdb.Servers, "on the sql.Tx, and a failure, cost no other event its messages", func(t *testing.T, db *testdb.DB) {
		s, n := newCommittingStation(t, db, func(ctx context.Context, _ *station) error {
			return errors.Join(execInTx(ctx, "COMMIT"), errBroken)
		})

		results := s.together(t, deliveries(ids...)...)
		requireOK(t, []result{results[0], results[2]})
		n.requireSent(t, "e1", "e3")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, "on the sql.Tx, and a long pause, lose nothing", func(t *testing.T, db *testdb.DB) {
		resumed := make(chan struct{})
		s, n := newCommittingStation(t, db, func(ctx context.Context, _ *station) error {
			err := execInTx(ctx, "COMMIT")
			<-resumed

			return err
		})

		q := s.enqueue(t, deliveries(ids...)...)
		q.start(t)
		requireOK(t, []result{require.Await(t, "e1", q.done[0]), require.Await(t, "e3", q.done[2])})
		close(resumed)
		requireOK(t, []result{require.Await(t, "e2", q.done[1])})
		n.requireSent(t, ids...)
	})
}
