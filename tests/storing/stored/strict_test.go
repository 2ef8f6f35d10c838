package stored_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func startStrict(t testing.TB, ib *inbox.Inbox) *process {
	t.Helper()

	return start(t, ib, byLetters, inbox.WithStrictOrder(), inbox.WithMaxAttempts(1))
}

// requireBlocked checks that messages are not due. The transaction that stores them or kills their predecessor decides that.
func requireBlocked(t testing.TB, db *testdb.DB, ids ...string) {
	t.Helper()

	for _, id := range ids {
		require.Equal(t, id+" waits", stored(t, db, id).due.IsZero(), true)
	}
}

func TestStrictOrder(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "a dead letter blocks its key, and no other key, until it succeeds", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := startStrict(t, db.New(t))
		p.store(t, "a1", "a2")
		p.die(t, db, "a1")
		p.store(t, "a3", "b1")
		p.requireDispatched(t, "b1")
		requireBlocked(t, db, "a2", "a3")

		p.store(t, "1") // has no ordering key
		p.die(t, db, "1")

		require.Equal(t, "blocked keys", statsOf(t, p.Inbox).Consumers[0].BlockedKeys, 1)
		require.Equal(t, "blocking", keysOf(testdb.Entries(t, p, inbox.Filter{State: inbox.StateDead, Blocking: true})), []inbox.Key{eventKey("a1")})

		tool := another(t, db).New(t) // knows no options
		requireChanged(t, 1, tool.Requeue, "a1")
		p.die(t, db, "a1")
		requireChanged(t, 1, tool.Cancel, "a2")
		requireBlocked(t, db, "a3")

		requireChanged(t, 1, p.Requeue, "a1")
		p.requireDispatched(t, "a1", "a3")
	}))

	testdb.ForEachDialect(t, "deleting the dead letter releases the key", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := startStrict(t, db.New(t))
		p.store(t, "a1", "a2", "a3", "a4")
		p.die(t, db, "a1")
		requireBlocked(t, db, "a2")
		requireChanged(t, 1, p.Discard, "a1")
		p.die(t, db, "a2")
		requireChanged(t, 1, p.Erase, "a2")
		p.die(t, db, "a3")

		_, err := p.Forget(t.Context(), p.details(t, "a3").Event)
		require.OK(t, err)
		p.requireDispatched(t, "a4")
	}))

	testdb.ForEachDialect(t, "retention does not release the key", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := startStrict(t, db.New(t, inbox.WithDeadLetterRetention(time.Hour)))
		p.store(t, "a1", "a2", "1")
		p.die(t, db, "a1", "1")
		db.Exec(t, "UPDATE "+db.Table("inbox_payloads")+" SET dead_at = "+at(db, -2*time.Hour)+" WHERE dead_at IS NOT NULL")

		fixture.StartUpkeep(t, p.Inbox)
		awaitFinished(t, db, "1")
		require.Equal(t, "a1 blocks", p.details(t, "a1").Blocking, true)
	}))

	testdb.ForEachDialect(t, "a message without an id blocks only later messages, and keeps its place when it gets an id", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := startStrict(t, db.New(t, inbox.WithEventID(func(msg *message.Message) string {
			if string(msg.Payload) == "payload of a3" {
				return ""
			}

			return msg.UUID
		})))
		p.store(t, "a1", "a2", "a3", "a4")
		p.requireDispatched(t, "a1", "a2")
		testdb.AwaitDead(t, p, 1)
		requireBlocked(t, db, "a4")

		e := testdb.Entries(t, p, inbox.Filter{Keys: keysOf(testdb.Dead(t, p))})[0]
		require.ErrorNames(t, errors.New(e.LastError), "no event id")
		require.OK(t, p.RequeueEdited(t.Context(), e.Key, e.Revision, []byte("fixed")))
		p.requireDispatched(t, "a3", "a4")
		awaitFinished(t, db, "a3", "a4")
	}))

	testdb.ForEachDialect(t, "a copy of the inbox keeps the block and the history", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := startStrict(t, db.New(t))
		p.store(t, "a1")
		p.die(t, db, "a1")

		target := testdb.Open(t, db.Engine)
		copied := target.New(t)
		_, err := p.CopyUnfinished(t.Context(), copied)
		require.OK(t, err)

		p = startStrict(t, copied)
		p.store(t, "a2")
		requireBlocked(t, target, "a2")
		require.Equal(t, "history", outline(p.details(t, "a1").History), []string{"dead 1"})
	}))

	testdb.ForEach(t, onlySQLite, "requires an ordering key", func(t *testing.T, db *testdb.DB) {
		_, err := db.New(t).Subscriber(billing, newBroker(), inbox.WithStrictOrder())
		require.ErrorNames(t, err, "WithStrictOrder", "WithOrderingKey")
	})
}
