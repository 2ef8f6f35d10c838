package batching_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestFirstReadInABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "takes no lock, and costs one repetition", func(t *testing.T, db *testdb.DB) {
		s, count := newStation(t, db), "SELECT count(*) FROM "+db.Table("effects")
		require.OK(t, db.WriteEffect(t.Context(), db, "shared"))

		s.mw = s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			if gateOf(msg.Context()) != nil {
				return s.handle(msg)
			}

			s.note(msg.UUID, nil)

			if err := s.ib.DB().QueryRowContext(msg.Context(), count).Scan(new(int)); err != nil {
				return nil, err
			}

			if err := db.QueryRowContext(t.Context(), count+" FOR UPDATE NOWAIT").Scan(new(int)); err != nil {
				t.Errorf("a request is blocked: %v", err)
			}

			return nil, nil
		})

		requireOK(t, s.together(t, deliveries("e1", "e2", "e3")...))
		s.requireRuns(t, map[string]int{"e1": 2, "e2": 1, "e3": 1})
	})
}
