package batching_test

import (
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestLimitsOfABatch(t *testing.T) {
	t.Parallel()

	forEachEngine(t, "messages after a failure share a transaction again", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.then = only("e2", func(int, *message.Message) ([]*message.Message, error) { return nil, errBroken })
		s.together(t, deliveries(numbered(4)...)...)
		s.requireRuns(t, map[string]int{"e1": 2, "e2": 2, "e3": 1, "e4": 1})
		s.requireShared(t, "e3", "e4")
		db.RequireOnce(t, "e1", "e3", "e4")
	})

	forEachPostgres(t, "a transaction has fewer than 64 subtransactions", func(t *testing.T, db *testdb.DB) {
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

	for name, write := range map[string]func(s *station, msg *message.Message, statement string) error{
		"returns the error": func(s *station, msg *message.Message, statement string) error {
			_, err := s.ib.DB().ExecContext(msg.Context(), statement)

			return err
		},
		"ignores errors of InTx": func(_ *station, msg *message.Message, statement string) error {
			_ = inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
				_, err := tx.ExecContext(msg.Context(), statement)

				return err
			})

			return nil
		},
	} {
		forEachPostgres(t, "a handler that meets a lock and "+name+" waits alone and loses no write", func(t *testing.T, db *testdb.DB) {
			total := db.Table("total")
			db.Exec(t, "CREATE TABLE "+total+" AS SELECT 0 AS n")

			s := newStation(t, db)
			defer s.ib.DB().Close()

			s.then = only("e2", func(_ int, msg *message.Message) ([]*message.Message, error) {
				return nil, write(s, msg, "UPDATE "+total+" SET n = n + 1")
			})

			locking, err := db.BeginTx(t.Context(), nil)
			require.OK(t, err)
			defer locking.Rollback() //nolint:errcheck // it has changed nothing

			_, err = locking.ExecContext(t.Context(), "SELECT FROM "+total+" FOR UPDATE")
			require.OK(t, err)

			q := s.enqueue(t, deliveries("e1", "e2")...)
			q.start(t)
			requireOK(t, []result{require.Await(t, "the message that needs no lock", q.done[0])})
			require.OK(t, locking.Rollback())
			requireOK(t, []result{require.Await(t, "the message that needs the lock", q.done[1])})
			require.Equal(t, "total", db.Int(t, "SELECT n FROM "+total), 1)
			db.RequireOnce(t, "e1", "e2")
		})
	}
}
