package cli_test

import (
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// These tests follow the procedures of docs/operations.md in which a wrong step loses or repeats events.

func reactSoon(d *timing.Durations) {
	beatFast(d)

	d.Poll = 100 * time.Millisecond
	d.Resend = 300 * time.Millisecond
	d.Forget = 10 * time.Millisecond
}

// serve runs a handler under AddHandler, with Inbox.Plugin.
func (s *station) serve(t testing.TB, h message.NoPublishHandlerFunc, opts ...inbox.SubscriberOption) (broker running.Broker, stop func()) {
	t.Helper()

	broker = running.NewBroker()
	router := running.NewRouter(t)
	router.AddPlugin(s.ib.Plugin)

	_, err := s.ib.AddConsumerHandler(router, "billing", "orders", broker, h, opts...)
	require.OK(t, err)

	return broker, running.Run(t, router)
}

// serveUnderMiddleware runs a handler as the README's diff does, with Inbox.Plugin and the middleware alone.
func (s *station) serveUnderMiddleware(t testing.TB, h message.NoPublishHandlerFunc) running.Broker {
	t.Helper()

	broker, router := running.NewBroker(), running.NewRouter(t)
	router.AddPlugin(s.ib.Plugin)
	router.AddMiddleware(s.ib.Middleware)
	router.AddConsumerHandler("billing", "orders", broker, h)
	running.Run(t, router)

	return broker
}

// charge writes the message's UUID as its effect.
func (s *station) charge(msg *message.Message) error {
	return s.WriteEffectInTx(msg.Context(), msg.UUID)
}

// copyInto runs inbox copy with another station as its target.
func (s *station) copyInto(t testing.TB, target *station, flags ...string) {
	t.Helper()

	c := s.command(append([]string{"copy"}, flags...)...)
	c.Env = append(c.Env, "INBOX_NEW_DSN="+target.dsn(), "INBOX_NEW_TABLE="+target.Inbox())
	run(t, c, done)
}

func TestRemovingTheInbox(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "loses no dead, delayed or unpublished message", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, reactSoon)

		s := newStation(t, db)
		s.bury(t, "dead", "unwanted")

		invoicing := fixture.NewInvoicing(t, s.ib)
		invoicing.LeaveUnsent(t, "paid")

		broker, stop := s.serve(t, s.charge)
		delayed := message.NewMessage("delayed", nil)
		delay.Message(delayed, delay.For(24*time.Hour))
		broker.Deliver(t, delayed)
		s.awaitStatus(t, "1h", done, "billing 1 0 0 2", "wait to be published")

		s.run(t, done, "requeue", keyOf("dead"))
		s.run(t, done, "discard", keyOf("unwanted"))

		listed, _ := s.run(t, done, "stale", "--older-than", "0s")
		require.Contains(t, listed, keyOf("delayed"))
		s.run(t, done, "retry", keyOf("delayed"))
		invoicing.Down.Store(false)

		require.Eventually(t, "the status shows nothing", func() bool {
			out, _ := s.run(t, done, "status")

			return strings.Contains(out, "No unfinished events, no dead letters") && !strings.Contains(out, "wait to be published")
		})
		require.Eventually(t, "the invoice is sent", func() bool { return len(invoicing.Sent()) > 0 }) // the page waits a minute
		stop()

		db.RequireOnce(t, "dead", "delayed")
		require.Equal(t, "stored messages", db.Count(t, "inbox_payloads"), 0)

		broker = running.NewBroker()
		withoutInbox := running.NewRouter(t)
		withoutInbox.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
			return db.WriteEffect(msg.Context(), db.DB, msg.UUID)
		})
		running.Run(t, withoutInbox)
		broker.DeliverIDs(t, "new", "dead")
		require.Equal(t, "effects after a redelivery", db.Effects(t), map[string]int{"dead": 2, "delayed": 1, "new": 1})
	})
}

func TestSplittingASharedTable(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, pgxAndSQLite, "leaves a dead letter in both tables, unless it is drained", func(t *testing.T, db *testdb.DB) {
		shared := newStation(t, db)
		shared.bury(t, "e1")

		early := newStation(t, testdb.Open(t, db.Engine), fixture.Consumer("mailer"))
		shared.copyInto(t, early, "--stopped")
		shared.run(t, done, "requeue", "e1")
		shared.work(t)
		require.Equal(t, "billing's dead letters in the mailer's table", len(testdb.Dead(t, early.ib)), 1)

		drained := newStation(t, testdb.Open(t, db.Engine))
		shared.copyInto(t, drained, "--stopped")
		drained.awaitStatus(t, "1h", done, "No unfinished events, no dead letters")
		drained.handle(t, "e1", func(*message.Message) ([]*message.Message, error) { return nil, errors.New("handled again") })
	})
}

func TestChangingEventsDuringACopy(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, pgxAndSQLite, "reaches the new database only after the second copy", func(t *testing.T, db *testdb.DB) {
		old := newSender(t, db)
		old.fail(t, "discarded", "erased")
		old.process(t, "forgotten")

		change := func(s *station) {
			s.run(t, done, "discard", "discarded")
			s.run(t, done, "erase", "erased", "--yes")
			s.run(t, done, "forget", "forgotten", "--consumer=billing", "--source=orders", "--yes")
		}

		moved := newSender(t, testdb.Open(t, testdb.SQLite))
		old.copyInto(t, moved.station)
		change(old.station)
		old.copyInto(t, moved.station, "--stopped")
		require.Equal(t, "events whose messages have survived", len(moved.unpublished(t)), 2)
		moved.run(t, done, "show", "forgotten")

		change(moved.station)
		require.Equal(t, "outputs", moved.Count(t, "inbox_outputs"), 0)
		moved.run(t, negative, "show", "forgotten")
	})
}

func TestCompletingAnErasure(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, pgxAndSQLite, "needs the matches without quotes too", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		testdb.Bury(t, s.ib, "billing", "orders", errors.New("declined"),
			message.NewMessage("ann", []byte(`"Ann <ann@example.com>"`)), message.NewMessage("joann", []byte(`"joann@example.com"`)))
		s.run(t, negative, "search", `"ann@example.com"`)

		out, _ := s.run(t, done, "search", "ann@example.com")
		require.Contains(t, out, keyOf("ann"), keyOf("joann"))

		s.run(t, done, "erase", keyOf("ann"), "--yes")
		require.Lacks(t, s.Dump(t), "<ann@")
		require.Contains(t, s.Dump(t), "joann@")
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "fails if the poisoned message is kept and returns", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.poison(t, "deleted", "charge", "receipt for Ann")
		s.poison(t, "kept", "charge", "receipt for Bob")
		s.run(t, done, "erase", keyOf("deleted"), keyOf("kept"), "--yes")
		require.Lacks(t, s.Dump(t), "receipt for")

		s.poison(t, "kept", "charge", "receipt for Bob")
		require.Contains(t, s.Dump(t), "receipt for Bob")
	})

	testdb.ForEach(t, pgxAndSQLite, "spares a collision letter that was requeued first", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, reactSoon)

		s := newStation(t, db)
		broker, _ := s.serve(t, func(msg *message.Message) error {
			return db.WriteEffectInTx(msg.Context(), string(msg.Payload))
		}, inbox.WithCollisionDeadLetters())

		broker.Deliver(t, message.NewMessage("e1", []byte("order of Ann")))
		broker.Deliver(t, message.NewMessage("e1", []byte("order of Bob")))
		different := testdb.AwaitDead(t, s.ib, 1)[0]
		broker.Deliver(t, message.NewMessage("e1", []byte("order of Ann, resent")))

		s.run(t, done, "requeue", different.Key.String())
		require.Eventually(t, "the letter is processed", func() bool { return len(db.Effects(t)) == 2 })
		db.RequireOnce(t, "order of Ann", "order of Bob")

		s.run(t, done, "search", "of Ann")
		s.run(t, done, "erase", keyOf("e1"), "--yes")
		s.run(t, negative, "search", "of Ann")
	})
}

func TestAnEventThatIsTooOld(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, pgxAndSQLite, "is requeued only if its effect is missing", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, reactSoon)
		require.OK(t, db.WriteEffect(t.Context(), db.DB, "purged"))

		lastYear := time.Now().AddDate(-1, 0, 0)
		s := newStation(t, db, inbox.WithRefuseOlderThan(time.Hour),
			inbox.WithEventTime(func(*message.Message) (time.Time, bool) { return lastYear, true }))
		broker, _ := s.serve(t, s.charge)
		broker.DeliverIDs(t, "purged", "late")

		for _, letter := range testdb.AwaitDead(t, s.ib, 2) {
			require.Contains(t, letter.LastError, "event is too old and not on record")

			command := "discard"
			if db.Effects(t)[letter.Event.ID] == 0 {
				command = "requeue"
			}

			s.run(t, done, command, letter.Key.String())
		}

		db.AwaitOnce(t, "purged", "late")
	})
}

func TestRenamingTheTablesByHandBreaksListingsOnSQLite(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	byOrder := inbox.WithOrderingKey(func(*message.Message) string { return "order" })
	s.failOnce(t, []inbox.SubscriberOption{byOrder, inbox.WithStrictOrder(), inbox.WithMaxAttempts(1)}, message.NewMessage("e1", nil))

	for _, table := range s.Lines(t, "SELECT name FROM sqlite_master WHERE type = 'table' AND name LIKE 'inbox%'") {
		s.Exec(t, "ALTER TABLE "+table+" RENAME TO new_"+table)
	}

	_, complaint := run(t, exec.Command(binary, "dead", "--dsn", s.dsn(), "--table=new_inbox"), failed)
	require.Contains(t, complaint, "no such index")
}

func TestLengtheningTheRetention(t *testing.T) {
	t.Parallel()

	const day = 24 * time.Hour

	for retention, kept := range map[time.Duration]int{day: 0, 30 * day: 1} {
		testdb.ForEach(t, pgxAndSQLite, "decides about a late redelivery at "+retention.String(), func(t *testing.T, db *testdb.DB) {
			s := withOldEvent(t, db)
			s.process(t, "late")

			lastWeek := time.Now().Add(-7 * day).Format("'2006-01-02'")
			s.Exec(t, "UPDATE "+s.Table("inbox")+" SET processed_at = "+lastWeek+", received_at = "+lastWeek+" WHERE event_id = 'late'")

			fixture.StartUpkeep(t, db.New(t, inbox.WithRetention(retention)))
			require.Eventually(t, "the purge", func() bool { return db.Count(t, "inbox") == kept })

			handled := false

			s.handle(t, "late", func(*message.Message) ([]*message.Message, error) {
				handled = true

				return nil, nil
			})
			require.Equal(t, "handled again", handled, kept == 0)
		})
	}
}
