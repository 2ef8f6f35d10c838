package progress_test

import (
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// ofSize returns messages whose payloads cannot be compressed.
func ofSize(bytes int, ids []string) (messages []*message.Message) {
	for _, id := range ids {
		payload := make([]byte, bytes)
		_, _ = rand.Read(payload)
		messages = append(messages, message.NewMessage(id, payload))
	}

	return messages
}

func TestASerialSubscriberKeepsItsOrder(t *testing.T) {
	t.Parallel()

	ids := running.Numbered("e%d", 30)

	testdb.ForEachDialect(t, "through a kill during a handler", func(t *testing.T, db *testdb.DB) {
		fixture.StoreBacklog(t, db.New(t), ofSize(0, ids)...)
		child{Stores: true, HangsAt: ids[10]}.start(t, db).Kill(t)

		serve(t, db, inbox.WithLease(lease)).requireOrder(t, ids[10:])
		db.AwaitOnce(t, ids...)
	})

	testdb.ForEach(t, testdb.Postgres, "through a lost answer to a fetch", func(t *testing.T, direct *testdb.DB) {
		fixture.StoreBacklog(t, direct.New(t), ofSize(0, ids)...)

		// The commit of each fetch needs a lock on a table.
		gate := direct.Table("gate")
		direct.Exec(t, "CREATE TABLE "+gate+" (n int)")
		direct.Exec(t, "CREATE FUNCTION "+gate+"() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM FROM "+gate+"; RETURN NULL; END'")
		direct.Exec(t, "CREATE CONSTRAINT TRIGGER gate AFTER UPDATE ON "+direct.Table("inbox_payloads")+
			" INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION "+gate+"()")

		holder := direct.Hold(t, "LOCK TABLE "+gate)
		db, cable := direct.ThroughWire(t)
		s := serve(t, db, inbox.WithLease(lease))

		require.Eventually(t, "a commit waits", func() bool {
			return direct.Int(t, "SELECT count(*) FROM pg_locks WHERE NOT granted AND relation = $1::regclass", gate) > 0
		})
		cable.Hush()
		require.OK(t, holder.Rollback())
		require.Eventually(t, "the lease", func() bool { return direct.Int(t, "SELECT count(owner) FROM "+direct.Table("inbox_payloads")) == 1 })
		cable.Cut()
		cable.Speak()

		s.requireOrder(t, ids)
	})

	testdb.ForEach(t, testdb.Servers, "and does not wait for another instance's transaction", func(t *testing.T, db *testdb.DB) {
		fixture.StoreBacklog(t, db.New(t), ofSize(0, ids)...)
		child{Stores: true, HangsAt: ids[0], Lease: time.Hour}.start(t, db)

		serve(t, db, inbox.WithLease(time.Hour)).requireOrder(t, ids[1:])
	})

	testdb.ForEach(t, testdb.Servers, "and works beside an instance that is alive", func(t *testing.T, db *testdb.DB) {
		fixture.StoreBacklog(t, db.New(t), ofSize(0, ids)...)

		messages, _ := fixture.Subscribe(t, db.New(t), running.NewBroker(), inbox.WithLease(lease))

		slow := require.Await(t, "the first message", messages)
		defer slow.Nack()

		serve(t, db, inbox.WithLease(lease)).requireOrder(t, ids[1:])
	})
}

func TestASlowLink(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	const delay = 20 * time.Millisecond // for each 32 kB

	engines := []testdb.Engine{testdb.PQ, testdb.MySQL}

	testdb.ForEach(t, engines, "gets smaller fetches", func(t *testing.T, direct *testdb.DB) {
		ids := running.Numbered("e%d", 16)
		fixture.StoreBacklog(t, direct.New(t), ofSize(192<<10, ids)...)

		db, cable := direct.ThroughWire(t)
		cable.Delay(delay)
		serve(t, db, inbox.WithLease(lease), inbox.WithConcurrency(len(ids)))

		direct.AwaitEffects(t, ids...)
	})

	testdb.ForEach(t, engines, "delivers a message whose fetch outlasts its lease", func(t *testing.T, direct *testdb.DB) {
		fixture.StoreBacklog(t, direct.New(t), ofSize(1<<20, []string{"large"})...)

		db, cable := direct.ThroughWire(t)
		cable.Delay(2 * delay)
		s := serve(t, db, inbox.WithLease(time.Second))

		direct.AwaitOnce(t, "large")
		require.Equal(t, "calls", len(s.handled), 1)
	})

	testdb.ForEach(t, engines, "delivers a message whose fetch outlasts the limit of a statement", func(t *testing.T, direct *testdb.DB) {
		fixture.StoreBacklog(t, direct.New(t), ofSize(2<<20, []string{"large"})...)

		db, cable := direct.ThroughWire(t)
		db.SetDuration(t, "Statement", time.Second)
		cable.Delay(delay)
		s := serve(t, db, inbox.WithLease(time.Minute))

		direct.AwaitOnce(t, "large")
		require.Equal(t, "calls", len(s.handled), 1)
	})

	testdb.ForEach(t, engines, "logs a message that is too large for the longest fetch", func(t *testing.T, direct *testdb.DB) {
		fixture.StoreBacklog(t, direct.New(t), ofSize(14<<20, []string{"large"})...)

		db, cable := direct.ThroughWire(t)
		db.SetDuration(t, "Statement", 25*delay) // enough for the round trips of a new connection and a small statement
		cable.Delay(delay)
		s := serve(t, db, inbox.WithLease(time.Minute))

		require.Eventually(t, "the line", func() bool {
			return slices.ContainsFunc(s.Log.Errors(), func(m watermill.CapturedMessage) bool { return m.Fields["warning"] == "lease-failed" })
		})

		cable.Delay(0)
		direct.AwaitOnce(t, "large")
	})

	testdb.ForEach(t, engines, "gets smaller batches to store", func(t *testing.T, direct *testdb.DB) {
		db, cable := direct.ThroughWire(t)
		db.SetDuration(t, "Statement", 2*time.Second)

		s, ids := serve(t, db, inbox.WithLease(time.Minute)), running.Numbered("e%d", 100)
		require.OK(t, s.Inbox.Pause(t.Context(), "billing"))

		cable.Delay(delay)
		s.orders.Deliver(t, ofSize(48<<10, ids)...)
		require.Equal(t, "records", direct.Count(t, "inbox"), len(ids))
	})
}
