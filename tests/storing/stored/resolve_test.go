package stored_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestCancel(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "gives up waiting and delayed events, keeps them deduplicated, and frees their keys", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters, retryNever)
		p.store(t, "a1", "a2", "a3")
		requireChanged(t, 0, p.Cancel, "unknown")

		msg := p.next(t)
		requireChanged(t, 0, p.Cancel, "a1") // a handler has it
		msg.Nack()
		awaitRelease(t, db, "a1")

		delayed := delivery("b1")
		delay.Message(delayed, delay.For(time.Hour))
		p.deliver(t, orders, delayed)

		requireChanged(t, 3, p.Cancel, "a1", "a2", "b1", "b1")
		p.store(t, "a1", "a2", "b1")
		p.requireDispatched(t, "a3")
		awaitFinished(t, db, "a1", "a2", "a3", "b1")
	}))

	testdb.ForEachDialect(t, "fences a handler whose lease has expired", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithConcurrency(1), inbox.WithLease(time.Hour))
		stalled := p.receive(t, "e1")
		setDue(t, db, "e1", -time.Minute)
		requireChanged(t, 1, p.Cancel, "e1")
		p.store(t, "e1")
		require.ErrorIs(t, write(db, stalled, nil), inbox.ErrLeaseLost)
		require.Equal(t, "effects", len(db.Effects(t)), 0)
		awaitFinished(t, db, "e1")
	}))

	testdb.ForEachDialect(t, "leaves dead letters and unpublished outputs", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever, inbox.WithMaxAttempts(1))
		p.store(t, "e1")
		p.die(t, db, "e1")
		msg := p.receive(t, "e2")
		_, err := p.Middleware(message.PassthroughHandler)(msg)
		require.OK(t, err)
		msg.Nack()
		awaitRelease(t, db, "e2")
		requireChanged(t, 0, p.Cancel, "e1", "e2")
	}))

	testdb.ForEachDialect(t, "counts exactly the events that no handler commits", pollingOften(func(t *testing.T, db *testdb.DB) {
		p, ids := start(t, db.New(t), byLetters), numbered("a", 40)
		p.store(t, ids...)

		go func() {
			for msg := range p.messages {
				if err := write(db, msg, nil); err != nil {
					t.Error(err)
				}

				msg.Ack()
			}
		}()

		var handled []string

		for i, id := range ids {
			var n int64

			if i%4 > 0 {
				var err error

				n, err = p.Cancel(t.Context(), eventKey(id))
				require.OK(t, err)
			}

			if n == 0 {
				handled = append(handled, id)
			}
		}

		awaitFinished(t, db, ids...)
		db.RequireOnce(t, handled...)
	}))
}

// dataSteps selects the steps other than the records of erasures.
func dataSteps(db *testdb.DB) string {
	return db.Table("inbox_steps") + " WHERE step NOT LIKE '_resolved: erased%'"
}

func TestErase(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "leaves only the record", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever, inbox.WithMaxAttempts(1))
		p.store(t, "e1")
		p.die(t, db, "e1")
		require.OK(t, p.RequeueEdited(t.Context(), eventKey("e1"), p.details(t, "e1").Revision, []byte("edited")))

		msg := p.next(t)
		_, err := inbox.Once(msg.Context(), "charge", func(context.Context) ([]byte, error) { return []byte("receipt"), nil })
		require.OK(t, err)
		_, err = p.Middleware(message.PassthroughHandler)(msg)
		require.OK(t, err)
		msg.Nack()
		p.store(t, "e2")
		p.die(t, db, "e2")

		rows := func() (counts []int) {
			for _, table := range []string{db.Table("inbox"), db.Table("inbox_payloads"), db.Table("inbox_outputs"), dataSteps(db)} {
				counts = append(counts, db.Int(t, "SELECT count(*) FROM "+table))
			}

			return counts
		}

		require.Equal(t, "rows before", rows(), []int{2, 2, 1, 3})
		requireChanged(t, 2, p.Erase, "e1", "e2", "unknown")
		p.store(t, "e1", "e2")
		require.Equal(t, "e1 was handled", p.details(t, "e1").Resolution.Handled, true)
		require.Equal(t, "e2 was handled", p.details(t, "e2").Resolution.Handled, false)
		require.Equal(t, "rows after a redelivery", rows(), []int{2, 0, 0, 0})
	}))

	testdb.ForEachDialect(t, "fences the step of a handler whose lease has expired", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), inbox.WithConcurrency(1), inbox.WithLease(time.Hour))
		p.store(t, "e1")

		result, err := inbox.Once(p.next(t).Context(), "charge", func(context.Context) ([]byte, error) {
			setDue(t, db, "e1", -time.Minute)
			requireChanged(t, 1, p.Erase, "e1")

			return []byte("receipt"), nil
		})
		require.OK(t, err)
		require.Equal(t, "result", string(result), "receipt")
		require.Equal(t, "steps", p.details(t, "e1").Steps, nil)
	}))

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "fences a late step while it has not committed yet", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), retryNever)
		p.store(t, "e1")

		// The commit of the erasure waits until the step is saved, or waits itself.
		createTrigger(t, db, "hold", "CONSTRAINT TRIGGER %s AFTER DELETE ON "+db.Table("inbox_payloads")+" DEFERRABLE INITIALLY DEFERRED FOR EACH ROW",
			`PERFORM pg_advisory_xact_lock(43, TG_RELID::int);
			WHILE NOT EXISTS (SELECT FROM `+dataSteps(db)+`)
				AND NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid)))
			LOOP PERFORM pg_sleep(0.01); END LOOP;`)

		msg, erased := p.next(t), make(chan error, 1)
		_, err := inbox.Once(msg.Context(), "charge", func(context.Context) ([]byte, error) {
			msg.Nack()
			awaitRelease(t, db, "e1")

			go func() {
				_, err := p.Erase(t.Context(), eventKey("e1"))
				erased <- err
			}()

			require.Eventually(t, "the erasure is committing", func() bool {
				return db.Int(t, "SELECT count(*) FROM pg_locks WHERE classid = 43 AND objid = $1::regclass", db.Table("inbox_payloads")) > 0
			})

			return []byte("receipt"), nil
		})
		require.OK(t, err)
		require.OK(t, require.Await(t, "the erasure", erased))
		require.Equal(t, "steps", p.details(t, "e1").Steps, nil)
	})

	testdb.ForEachDialect(t, "covers both keys of a dead letter that got its id from an edit", pollingOften(func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t, inbox.WithEventID(func(msg *message.Message) string {
			if string(msg.Payload) != "fixed" {
				return ""
			}

			return msg.UUID
		})), inbox.WithMaxAttempts(1))

		for _, id := range []string{"generated", "real"} {
			p.store(t, id)

			letter := testdb.Entries(t, p, inbox.Filter{Keys: keysOf(testdb.Dead(t, p))})[0]
			require.OK(t, p.RequeueEdited(t.Context(), letter.Key, letter.Revision, []byte("fixed")))
			p.die(t, db, id)
			require.Equal(t, "the handler's steps", p.details(t, id).Steps, nil)

			n, err := p.Erase(t.Context(), map[string]inbox.Key{"generated": letter.Key, "real": eventKey(id)}[id])
			require.OK(t, err)
			require.Equal(t, "erased", n, 1)

			for _, table := range []string{db.Table("inbox_payloads"), dataSteps(db)} {
				require.Equal(t, table+" after erasing the "+id+" id", db.Int(t, "SELECT count(*) FROM "+table), 0)
			}
		}
	}))

	testdb.ForEach(t, onlySQLite, "names an event that a handler has, and erases the others", func(t *testing.T, db *testdb.DB) {
		p := start(t, db.New(t), byLetters)
		p.store(t, "a1", "a2")

		msg := p.next(t)
		n, err := p.Erase(t.Context(), eventKey("a1"), eventKey("a2"))
		require.ErrorIs(t, err, inbox.ErrInFlight)
		require.ErrorNames(t, err, eventKey("a1").String())
		require.Equal(t, "erased", n, 1)
		require.OK(t, write(db, msg, nil))
	})
}

func TestRequeueEdited(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "keeps the identity and the original, and refuses an outdated edit", pollingOften(func(t *testing.T, db *testdb.DB) {
		byPayload := inbox.WithEventID(func(msg *message.Message) string { return strings.TrimPrefix(string(msg.Payload), "payload of ") })
		p := start(t, db.New(t, byPayload), inbox.WithMaxAttempts(1))
		p.store(t, "e1")
		p.die(t, db, "e1")

		first := p.details(t, "e1")
		require.ErrorNames(t, p.RequeueEdited(t.Context(), first.Key, "", nil), "Filter.Keys")
		require.OK(t, p.RequeueEdited(t.Context(), first.Key, first.Revision, []byte("still wrong")))
		require.ErrorIs(t, p.RequeueEdited(t.Context(), first.Key, first.Revision, nil), inbox.ErrChanged)
		p.die(t, db, "e1")
		require.ErrorIs(t, p.RequeueEdited(t.Context(), first.Key, first.Revision, nil), inbox.ErrChanged)

		second := p.details(t, "e1")
		require.Equal(t, "history", outline(second.History), []string{"dead 1", "edited 0", "dead 1"})
		require.OK(t, p.RequeueEdited(t.Context(), first.Key, second.Revision, []byte("right\x00\xff")))

		msg := p.next(t)
		require.Equal(t, "payload", string(msg.Payload), "right\x00\xff")
		require.OK(t, writeInMiddleware(p.Inbox, db, msg))
		msg.Ack()
		awaitFinished(t, db, "e1")
		requireRecorded(t, db, 1)

		done := p.details(t, "e1")
		require.Equal(t, "original", string(done.Original.Payload), "payload of e1")
		require.Equal(t, "steps", done.Steps, nil)
	}))
}
