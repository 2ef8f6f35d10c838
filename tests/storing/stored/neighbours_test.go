package stored_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// pglogical 136
func TestOrderAfterTheNumberingOfATableHasStartedAgain(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "is that of storing, and nothing waits for ever", func(t *testing.T, db *testdb.DB) {
		one := inbox.WithOrderingKey(func(*message.Message) string { return "customer" })
		before, after := numbered("before", 12), numbered("after", 12)

		first := start(t, db.New(t), one)
		db.Exec(t, "ALTER TABLE "+db.Table("inbox_payloads")+" ALTER COLUMN seq RESTART WITH 1000")
		first.store(t, before...)
		first.close(t)
		db.Exec(t, "ALTER TABLE "+db.Table("inbox_payloads")+" ALTER COLUMN seq RESTART WITH 1") // as on a server that got its rows by replication

		second := start(t, another(t, db).New(t), one)
		second.store(t, after...)

		for _, id := range append(before, after...) {
			msg := second.next(t)
			require.Equal(t, "event", msg.UUID, id)
			writeAndAck(t, db, msg)
		}

		db.RequireOnce(t, append(before, after...)...)
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "does not depend on what another process remembers", func(t *testing.T, db *testdb.DB) {
		storing := start(t, db.New(t), byLetters, inbox.WithConcurrency(1))
		storing.store(t, "busy")
		storing.next(t) // so that the others are for the worker

		restart := func(with int) {
			db.Exec(t, fmt.Sprintf("ALTER TABLE %s ALTER COLUMN seq RESTART WITH %d", db.Table("inbox_payloads"), with))
		}

		restart(1000)

		before := start(t, another(t, db).New(t), byLetters)
		before.store(t, "k1")
		before.close(t)
		restart(10)

		worker := start(t, another(t, db).New(t), byLetters)
		worker.requireDispatched(t, "k1")
		awaitFinished(t, db, "k1")

		storing.store(t, "k2", "k3")
		worker.requireDispatched(t, "k2", "k3")
	})
}

// underway 132, golang-migrate 118
func TestTwoInboxesWithTheSameOrderingKeys(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "do not wait for each other's locks", func(t *testing.T, db *testdb.DB) {
		other := testdb.Open(t, db.Engine)
		processes := map[*testdb.DB]*process{db: start(t, db.New(t), byLetters), other: start(t, other.New(t), byLetters)}

		locked, err := db.BeginTx(context.Background(), nil)
		require.OK(t, err)
		_, err = locked.ExecContext(context.Background(), "LOCK TABLE "+db.Table("inbox")+" IN ACCESS EXCLUSIVE MODE")
		require.OK(t, err)

		sent := deliveries("a1")
		processes[db].send(t, orders, sent...)
		require.Eventually(t, "it waits, with the lock of its key", func() bool {
			return other.Int(t, "SELECT count(*) FROM pg_locks WHERE relation = '"+db.Table("inbox")+"'::regclass AND NOT granted") > 0
		})

		processes[other].store(t, "a1") // returns when it is acked
		require.OK(t, locked.Rollback())
		requireAcked(t, sent...)
	})
}
