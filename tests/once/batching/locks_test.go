package batching_test

import (
	"context"
	"database/sql"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// lockedTotal is a counter that an event increments while another transaction holds its lock.
type lockedTotal struct {
	db         *testdb.DB
	increment  string
	bestEffort string // a PL/pgSQL block that increments and suppresses every error
}

func newLockedTotal(t *testing.T, db *testdb.DB) lockedTotal {
	t.Helper()
	db.Exec(t, "CREATE TABLE "+db.Table("total")+" AS SELECT 0 AS n")

	increment := "UPDATE " + db.Table("total") + " SET n = n + 1"

	return lockedTotal{db, increment, "BEGIN " + increment + "; EXCEPTION WHEN OTHERS THEN NULL; END"}
}

// requireIncrement delivers two events as a batch, and holds the lock until the first event, which does not need it, is committed.
func (l lockedTotal) requireIncrement(t *testing.T, s *station, unaffected, incrementing string) {
	t.Helper()

	locking, err := l.db.BeginTx(t.Context(), nil)
	require.OK(t, err)
	defer locking.Rollback() //nolint:errcheck // it has changed nothing

	var before int
	require.OK(t, locking.QueryRowContext(t.Context(), "SELECT n FROM "+l.db.Table("total")+" FOR UPDATE").Scan(&before))

	q := s.enqueue(t, deliveries(unaffected, incrementing)...)
	q.start(t)
	requireOK(t, []result{require.Await(t, "the message that needs no lock", q.done[0])})
	require.OK(t, locking.Rollback())
	requireOK(t, []result{require.Await(t, "the message that needs the lock", q.done[1])})
	require.Equal(t, "total", l.db.Int(t, "SELECT n FROM "+l.db.Table("total")), before+1)
}

func execInTx(ctx context.Context, statement string) error {
	tx, _ := inbox.TxFromContext(ctx)
	_, err := tx.ExecContext(ctx, statement)

	return err
}

func TestLockTimeoutOfABatchLosesNoWrite(t *testing.T) {
	t.Parallel()

	for name, write := range map[string]func(ctx context.Context, s *station, total lockedTotal) error{
		"returns the error": func(ctx context.Context, s *station, total lockedTotal) error {
			_, err := s.ib.DB().ExecContext(ctx, total.increment)

			return err
		},
		"ignores errors of InTx": func(ctx context.Context, _ *station, total lockedTotal) error {
			_ = inbox.InTx(ctx, func(*sql.Tx) error { return execInTx(ctx, total.increment) })

			return nil
		},
		"suppresses errors in SQL": func(ctx context.Context, _ *station, total lockedTotal) error {
			return execInTx(ctx, "DO $$ "+total.bestEffort+" $$")
		},
		"rolls back to its own savepoint": func(ctx context.Context, _ *station, total lockedTotal) error {
			if err := execInTx(ctx, "SAVEPOINT own"); err != nil || execInTx(ctx, total.increment) == nil {
				return err
			}

			return execInTx(ctx, "ROLLBACK TO own")
		},
	} {
		testdb.ForEach(t, testdb.Postgres, "if the handler "+name, func(t *testing.T, db *testdb.DB) {
			s, total := newStation(t, db), newLockedTotal(t, db)

			s.then = only("e2", func(_ int, msg *message.Message) ([]*message.Message, error) {
				return nil, write(msg.Context(), s, total)
			})
			total.requireIncrement(t, s, "e1", "e2")
			db.RequireOnce(t, "e1", "e2")
		})
	}

	testdb.ForEach(t, testdb.Postgres, "if a deferred trigger suppresses errors", func(t *testing.T, db *testdb.DB) {
		total, count := newLockedTotal(t, db), db.Table("count_effect")
		db.Exec(t, "CREATE FUNCTION "+count+"() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN "+total.bestEffort+"; RETURN NULL; END $$")
		db.Exec(t, "CREATE CONSTRAINT TRIGGER count_effect AFTER INSERT ON "+db.Table("effects")+
			" DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.event IN ('e2', 'e4')) EXECUTE FUNCTION "+count+"()")

		s := newStation(t, db)
		total.requireIncrement(t, s, "e1", "e2")
		total.requireIncrement(t, s, "e3", "e4") // with the shorter timeout that follows a conflict
		db.RequireOnce(t, numbered(4)...)
	})

	testdb.ForEach(t, testdb.Postgres, "if a function for many messages suppresses errors", func(t *testing.T, db *testdb.DB) {
		c, total := newCollector(t, db), newLockedTotal(t, db)
		c.fails = func(call int, msgs []*message.Message, _ *sql.Tx) error {
			switch {
			case call == 1: // such a function gets a timeout only after a conflict
				return execInTx(msgs[0].Context(), "DO $$ BEGIN RAISE deadlock_detected; END $$")
			case slices.ContainsFunc(msgs, func(msg *message.Message) bool { return msg.UUID == "e4" }):
				return execInTx(msgs[0].Context(), "DO $$ "+total.bestEffort+" $$")
			default:
				return nil
			}
		}

		requireOK(t, c.together(t, deliveries("e1", "e2")...))
		total.requireIncrement(t, c.station, "e3", "e4")
		db.RequireOnce(t, numbered(4)...)
	})
}
