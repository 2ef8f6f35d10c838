package stored_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// die makes the next messages fail in their last attempt.
func (p *process) die(t testing.TB, db *testdb.DB, ids ...string) {
	t.Helper()

	for range ids {
		p.failNext(t, db, errBroken)
	}

	for _, id := range ids {
		awaitDead(t, db, id)
	}
}

func keysOf(entries []inbox.Entry) (keys []inbox.Key) {
	for _, e := range entries {
		keys = append(keys, e.Key)
	}

	return keys
}

func TestDeadLetters(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "are messages that have failed WithMaxAttempts times, listed with message, attempts and error", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryAtOnce, inbox.WithMaxAttempts(3))
		sent := delivery("e1")
		sent.Metadata = message.Metadata{"event_source": "shop\x00", "event_type": "OrderPlaced", "k": "\xff"}
		begin := time.Now().Add(-time.Second)

		p.deliver(t, orders, sent)

		for range 3 {
			require.Equal(t, "dead letters", len(testdb.Dead(t, p)), 0)
			p.failNext(t, db, errBroken)
		}

		awaitDead(t, db, "e1")

		dead := testdb.Dead(t, p)
		require.Equal(t, "dead letters", len(dead), 1)

		e := dead[0]
		for _, at := range []time.Time{e.ReceivedAt, e.DeadAt} {
			if at.Before(begin) || at.After(time.Now().Add(time.Second)) {
				t.Errorf("received at %s and dead at %s", e.ReceivedAt, e.DeadAt)
			}
		}

		require.Equal(t, "uuid", e.Message.UUID, "e1")
		require.Equal(t, "metadata", e.Message.Metadata, sent.Metadata)
		require.Equal(t, "payload", string(e.Message.Payload), "payload of e1")

		ev := inbox.Event{Consumer: billing, Source: "shop\x00", ID: "e1", Type: "OrderPlaced"}
		e.ReceivedAt, e.DeadAt, e.Message = time.Time{}, time.Time{}, nil
		require.Equal(t, "entry", e, inbox.Entry{
			Key: inbox.KeyOf(ev), Event: ev, State: inbox.StateDead, Topic: orders, Attempts: 3, LastError: "broken",
		})
	}))

	testdb.ForEachDialect(t, "are listed oldest first, up to a limit that must be positive", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithMaxAttempts(1))

		for _, id := range []string{"e1", "e2", "e3"} {
			p.store(t, id)
			p.die(t, db, id)
		}

		dead := testdb.Dead(t, p)
		require.Equal(t, "number", len(dead), 3)
		require.Equal(t, "first", dead[0].Event.ID, "e1")
		require.Equal(t, "second", dead[1].Event.ID, "e2")

		require.Equal(t, "number up to a limit", len(testdb.Entries(t, p, inbox.Filter{State: inbox.StateDead, Limit: 1})), 1)

		for _, bad := range []inbox.Filter{{Limit: -1}, {OlderThan: -1}, {State: "gone"}} {
			for _, err := range p.Entries(t.Context(), bad) {
				require.ErrorNames(t, err, "Filter.")
			}
		}
	}))

	testdb.ForEachDialect(t, "are not dispatched, neither in this process nor in another", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithMaxAttempts(1))
		p.store(t, "e1")
		p.die(t, db, "e1")

		before := stored(t, db, "e1")
		p.store(t, "e1", "e2")
		p.requireDispatched(t, "e2")
		p.close(t)

		heir := start(t, another(t, db).New(t))
		heir.store(t, "e3")
		heir.requireDispatched(t, "e3")
		require.Equal(t, "row", stored(t, db, "e1"), before)
	}))

	// Wolverine 1593
	testdb.ForEachDialect(t, "are dispatched again when they are requeued, and have all attempts again", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryAtOnce, inbox.WithMaxAttempts(2))

		for range 2 {
			p.store(t, "e1")

			for attempt := range 2 {
				msg := p.next(t)
				require.Equal(t, "attempts", stored(t, db, "e1").attempts, attempt+1)
				msg.Nack()
			}

			awaitDead(t, db, "e1")

			dead := testdb.Dead(t, p)

			unknown := inbox.KeyOf(inbox.Event{Consumer: billing, ID: "unknown"})
			n, err := p.Requeue(t.Context(), dead[0].Key, unknown, dead[0].Key)
			require.OK(t, err)
			require.Equal(t, "requeued", n, 1)
		}

		msg := p.next(t)
		requireChanged(t, 0, p.Requeue, "e1") // while it is handled
		writeAndAck(t, db, msg)
		awaitOnce(t, db, "e1")
	}))

	testdb.ForEachDialect(t, "that another process has requeued are dispatched", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithMaxAttempts(1))
		p.store(t, "e1", "e2", "e3")
		p.die(t, db, "e1", "e2", "e3")

		dead := testdb.Dead(t, p)

		n, err := another(t, db).New(t).Requeue(t.Context(), keysOf(dead)...)
		require.OK(t, err)
		require.Equal(t, "requeued", n, 3)

		for range dead {
			writeAndAck(t, db, p.next(t))
		}

		awaitOnce(t, db, "e1", "e2", "e3")
	}))

	testdb.ForEachDialect(t, "that are discarded are removed, and deliveries of their events are duplicates", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithMaxAttempts(1))
		p.store(t, "e1", "e2")
		p.die(t, db, "e1", "e2")

		dead := testdb.Dead(t, p)

		n, err := p.Discard(t.Context(), dead[0].Key, dead[0].Key)
		require.OK(t, err)
		require.Equal(t, "discarded", n, 1)
		require.Equal(t, "finished", isFinished(t, db, dead[0].Event.ID), true)
		require.Equal(t, "finished", isFinished(t, db, dead[1].Event.ID), false)

		p.store(t, dead[0].Event.ID, "e3")

		msg := p.next(t)
		require.Equal(t, "message", msg.UUID, "e3")

		n, err = p.Discard(t.Context(), dead[0].Key, eventKey("e3"))
		require.OK(t, err)
		require.Equal(t, "discarded of what is not dead", n, 0)

		requireChanged(t, 0, p.Discard) // without keys
		requireChanged(t, 0, p.Requeue)
	}))

	testdb.ForEachDialect(t, "are also messages whose attempts never end, for example because they kill the process", pollingOften(func(t *testing.T, db *testdb.DB) {
		logger := fixture.NewLog()
		var calls told

		p := start(t, db.New(t), inbox.WithMaxAttempts(3))
		p.store(t, "e1")
		p.next(t)

		for range 2 { // two processes that the message kills
			steal(t, db, "e1", time.Hour)
		}

		p.close(t)
		setDue(t, db, "e1", -time.Second)

		alone := start(t, another(t, db).New(t), inbox.WithMaxAttempts(3))
		alone.next(t) // the extra attempt of a suspect, whose lease is lost too
		alone.crash(t, db, "e1")

		heir := start(t, another(t, db).New(t, inbox.WithLogger(logger), inbox.WithHooks(calls.hooks())), inbox.WithMaxAttempts(3))
		awaitDead(t, db, "e1")
		heir.store(t, "e2")
		heir.requireDispatched(t, "e2")

		dead := testdb.Dead(t, heir)

		require.Equal(t, "attempts", dead[0].Attempts, 5)

		if dead[0].LastError == "" {
			t.Error("no error says why")
		}

		heir.close(t)
		requireLogged(t, logger, "dead letter", "e1")

		var died int
		for _, call := range calls.Take() {
			if len(call) > 4 && call[:4] == "dead" {
				died++
			}
		}

		require.Equal(t, "calls of the Dead hook", died, 1)
	}))

	testdb.ForEachDialect(t, "are also stored messages that cannot be read, and these do not block others", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		p.store(t, "e1")
		p.close(t)

		overwrite(t, db, "0163") // this version's format, but truncated

		heir := start(t, another(t, db).New(t))
		awaitDead(t, db, "e1")
		heir.store(t, "e2")
		heir.requireDispatched(t, "e2")

		dead := testdb.Dead(t, heir)
		require.Equal(t, "dead letters", len(dead), 1)
		require.Equal(t, "id", dead[0].Event.ID, "e1")
	}))

	testdb.ForEachDialect(t, "do not include messages in a newer format, which wait for a process that can read them", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t))
		p.store(t, "e1")
		p.close(t)
		overwrite(t, db, "0263")

		start(t, another(t, db).New(t), inbox.WithMaxAttempts(1))

		r := awaitRow(t, db, "e1", "e1 waits", func(r row) bool { return r.owner == "" && time.Until(r.due) > 30*time.Second })
		require.Equal(t, "attempts", r.attempts, 0)
		require.Equal(t, "last error", r.lastError, "stored message was written by a newer version of the library")
	}))
}

// overwrite replaces the bytes of all stored messages. bytes is in hex.
func overwrite(t *testing.T, db *testdb.DB, bytes string) {
	t.Helper()

	value := `'\x` + bytes + `'::bytea`
	if db.Engine.Dialect != inbox.Postgres {
		value = "x'" + bytes + "'"
	}

	db.Exec(t, "UPDATE "+db.Table("inbox_payloads")+" SET message = "+value)
}
