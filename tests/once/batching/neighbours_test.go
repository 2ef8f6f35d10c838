package batching_test

import (
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestLimitsOfABatch(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "messages after a failure share a transaction again", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e2", broken)
		s.together(t, deliveries(numbered(4)...)...)
		s.requireRuns(t, map[string]int{"e1": 2, "e2": 2, "e3": 1, "e4": 1})
		s.requireShared(t, "e3", "e4")
		db.RequireOnce(t, "e1", "e3", "e4")
	})

	testdb.ForEach(t, testdb.Postgres, "a transaction has fewer than 64 subtransactions", func(t *testing.T, db *testdb.DB) {
		s, savepoints := newStation(t, db), make(map[*sql.Tx]int)
		s.then = func(_ int, msg *message.Message) (_ []*message.Message, err error) {
			for i := 0; i < 8 && err == nil; i++ {
				err = inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
					savepoints[tx]++

					return nil
				})
			}

			return nil, err
		}

		ids := numbered(20)
		requireOK(t, s.together(t, deliveries(ids...)...))
		db.RequireOnce(t, ids...)

		for _, n := range savepoints {
			if n >= 64 {
				t.Errorf("a transaction had %d savepoints", n)
			}
		}
	})
}
