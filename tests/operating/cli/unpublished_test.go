package cli_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const brokerIsDown = "no route"

// sender is a station whose handler publishes an invoice to a broker that is down.
type sender struct {
	*station
	broker    running.Recorder
	publisher message.Publisher
}

// newSender returns a sender for which outputs without an error are overdue after an hour.
func newSender(t testing.TB, db *testdb.DB, opts ...inbox.Option) *sender {
	t.Helper()
	db.SetTiming(t, func(d *timing.Durations) { d.Resend, d.Forget = time.Hour, 10*time.Millisecond })

	s := &sender{station: newStation(t, db, opts...)}
	s.broker.FailWith(errors.New(brokerIsDown))
	s.publisher = fixture.NewPublisher(t, s.ib, "events", &s.broker)

	return s
}

func (s *sender) invoice(msg *message.Message) ([]*message.Message, error) {
	return nil, s.publisher.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice-"+msg.UUID, []byte("secret")))
}

// fail handles events, and waits until their failures to publish are recorded.
func (s *sender) fail(t testing.TB, ids ...string) {
	t.Helper()

	before := len(s.unpublished(t))

	for _, id := range ids {
		_, err := s.ib.Middleware(s.invoice)(message.NewMessage(id, nil))
		require.ErrorNames(t, err, brokerIsDown)
	}

	require.Eventually(t, "the failures are recorded", func() bool { return len(s.unpublished(t)) == before+len(ids) })
}

func (s *sender) unpublished(t testing.TB) []inbox.Entry {
	t.Helper()

	return testdb.Entries(t, s.ib, inbox.Filter{Unpublished: true})
}

func (s *sender) stats(t testing.TB) []inbox.UnpublishedStats {
	t.Helper()

	stats, err := s.ib.Stats(t.Context())
	require.OK(t, err)

	return stats.Unpublished
}

func (s *sender) discard(t testing.TB, ids ...string) int64 {
	t.Helper()

	var keys []inbox.Key
	for _, id := range ids {
		keys = append(keys, keyIn("billing", id))
	}

	n, err := s.ib.Resolve(t.Context(), inbox.Resolution{Kind: inbox.ResolutionDiscarded, By: "ann"}, keys...)
	require.OK(t, err)

	return n
}

// updateWaiting changes the columns that say since when and why outputs wait.
func (s *sender) updateWaiting(t testing.TB, assignment string) {
	t.Helper()

	table := "inbox_outputs"
	if s.Engine.Dialect == inbox.SQLite {
		table = "inbox_waiting"
	}

	s.Exec(t, "UPDATE "+s.Table(table)+" SET "+assignment)
}

// ageByTwoHours makes all outputs that wait older.
func (s *sender) ageByTwoHours(t testing.TB) {
	t.Helper()

	if s.Engine.Dialect == inbox.SQLite {
		s.updateWaiting(t, "waits_since = waits_since - 7200000")
	} else {
		s.updateWaiting(t, "waits_since = waits_since - INTERVAL '2' HOUR")
	}
}

func idsOf(entries []inbox.Entry) (ids []string) {
	for _, e := range entries {
		ids = append(ids, e.Event.ID)
	}

	return ids
}

func TestUnpublishedOutputs(t *testing.T) {
	t.Parallel()
	testdb.ForEachDialect(t, "are counted by consumer, and listed oldest first", func(t *testing.T, db *testdb.DB) {
		s := newSender(t, db)
		require.Equal(t, "consumers", len(s.stats(t)), 0)

		s.fail(t, "old")
		s.ageByTwoHours(t)
		s.fail(t, running.Numbered("e%d", 24)...) // more than a page
		s.Exec(t, "UPDATE "+s.Table("inbox")+" SET consumer = 'audit' WHERE event_id = 'e7'")

		stats := s.stats(t)
		require.Equal(t, "consumers", len(stats), 2)
		require.Equal(t, "counts", fmt.Sprint(stats[0].Consumer, stats[0].Events, stats[1].Consumer, stats[1].Events), "audit1billing24")
		require.Equal(t, "ages", stats[0].Oldest < time.Hour && stats[1].Oldest >= 2*time.Hour, true)
		require.Equal(t, "lower bound", stats[1].AtLeast, false)
		require.Contains(t, stats[1].LastError, brokerIsDown)

		all := s.unpublished(t)
		require.Equal(t, "events", len(slices.Compact(slices.Sorted(slices.Values(idsOf(all))))), 25)
		require.Equal(t, "oldest first", slices.IsSortedFunc(all, func(a, b inbox.Entry) int {
			return a.UnpublishedSince.Compare(b.UnpublishedSince)
		}), true)
		require.Equal(t, "state", all[0].State, inbox.StateProcessed)
		require.Contains(t, all[0].LastError, brokerIsDown)

		for want, f := range map[string]inbox.Filter{"old": {OlderThan: time.Hour}, "e7": {Consumer: "audit"}, "e3": {EventID: "e3"}} {
			f.Unpublished = true
			require.Equal(t, "selection", idsOf(testdb.Entries(t, s.ib, f)), []string{want})
		}

		for _, err := range s.ib.Entries(t.Context(), inbox.Filter{State: inbox.StateDead, Newest: true, Unpublished: true}) {
			require.ErrorNames(t, err, "Filter.Unpublished", "Filter.Newest")
		}
	})
	testdb.ForEachDialect(t, "without an error count only once they are overdue", func(t *testing.T, db *testdb.DB) {
		s := newSender(t, db)
		s.fail(t, "e1")
		s.updateWaiting(t, "last_error = NULL") // as between the commit and the broker's answer

		require.Equal(t, "counted, listed, discarded", fmt.Sprint(len(s.stats(t)), len(s.unpublished(t)), s.discard(t, "e1")), "0 0 0")
		require.Equal(t, "since", s.entry(t, "e1").UnpublishedSince, time.Time{})

		s.ageByTwoHours(t)
		require.Equal(t, "error", s.stats(t)[0].LastError, "")
		require.Equal(t, "listed", idsOf(s.unpublished(t)), []string{"e1"})
		require.Equal(t, "discarded", s.discard(t, "e1"), 1)
	})
	testdb.ForEachDialect(t, "are discarded for good, and other processed events are not", func(t *testing.T, db *testdb.DB) {
		s := newSender(t, db)
		s.fail(t, "e1", "e2")
		s.bury(t, "dead")

		s.handle(t, "replied", func(*message.Message) ([]*message.Message, error) { // outside a router, the outputs stay saved
			return []*message.Message{message.NewMessage("reply", nil)}, nil
		})

		require.Equal(t, "discarded", s.discard(t, "e1", "e1", "dead", "replied", "unknown"), 2)
		require.Equal(t, "discarded again", s.discard(t, "e1"), 0)
		require.Equal(t, "left", idsOf(s.unpublished(t)), []string{"e2"})

		e := s.entry(t, "e1")
		require.Equal(t, "resolution", *e.Resolution, inbox.Resolution{Kind: inbox.ResolutionDiscarded, At: e.Resolution.At, By: "ann", Handled: true})
		require.Equal(t, "outputs", len(e.Outputs), 0)
		require.Contains(t, e.LastError, brokerIsDown)
		require.Equal(t, "the dead letter was handled", s.entry(t, "dead").Resolution.Handled, false)

		replied := s.entry(t, "replied")
		require.Equal(t, "the other event is unchanged", replied.Resolution == nil && len(replied.Outputs) == 1, true)

		calls := s.broker.Calls()
		s.handle(t, "e1", s.invoice)
		require.Equal(t, "publishes after a redelivery", s.broker.Calls(), calls)
	})
	testdb.ForEachDialect(t, "are discarded with their copy under a former identity", func(t *testing.T, db *testdb.DB) {
		s := newSender(t, db, inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
			ev.Consumer = "invoicing"

			return ev, true
		}))
		s.fail(t, "e1")

		require.Equal(t, "rows", s.Count(t, "inbox_outputs"), 2)
		require.Equal(t, "discarded", s.discard(t, "e1"), 1)
		require.Equal(t, "rows", s.Count(t, "inbox_outputs"), 0)
	})
	testdb.ForEachDialect(t, "are discarded with a stored message, unless a worker has it", func(t *testing.T, db *testdb.DB) {
		s, broker := newSender(t, db), running.NewBroker()

		stored, _ := fixture.Subscribe(t, s.ib, broker, inbox.WithBackoff(2*time.Hour, 2*time.Hour),
			inbox.WithOrderingKey(func(*message.Message) string { return "order" }))
		broker.DeliverIDs(t, "e1", "e2")

		first := require.Await(t, "the first message", stored)
		_, err := s.ib.Middleware(s.invoice)(first)
		require.ErrorNames(t, err, brokerIsDown)
		require.Eventually(t, "the failure is recorded", func() bool { return len(s.unpublished(t)) == 1 })
		require.Equal(t, "discarded while leased", s.discard(t, "e1"), 0)

		first.Nack()
		require.Eventually(t, "the message waits", func() bool { return s.entry(t, "e1").State == inbox.StateWaiting })
		require.Equal(t, "counted", s.stats(t)[0].Events, 1)
		require.Equal(t, "discarded", s.discard(t, "e1", "e2"), 1)

		e := s.entry(t, "e1")
		require.Equal(t, "state, handled, outputs", fmt.Sprint(e.State, " ", e.Resolution.Handled, len(e.Outputs)), "processed true 0")
		require.Contains(t, e.LastError, brokerIsDown)

		next := require.Await(t, "the next message of the ordering key", stored)
		require.Equal(t, "next", next.UUID, "e2")
		next.Nack()
	})
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "are counted up to a limit", func(t *testing.T, db *testdb.DB) {
		s := newSender(t, db)
		s.Exec(t, `INSERT INTO `+s.Table("inbox")+` (key, processed_at, consumer, source, event_id, event_type)
			SELECT md5(i::text)::uuid, '2001-01-01', 'billing', 'orders', i, '' FROM generate_series(1, 2100) AS i`)
		s.Exec(t, `INSERT INTO `+s.Table("inbox_outputs")+` (key, messages, stamp, waits_since, last_error)
			SELECT md5(i::text)::uuid, '', i, now() - i * interval '1 second', 'error ' || i FROM generate_series(1, 2100) AS i`)

		u := s.stats(t)[0]
		require.Equal(t, "stats", u, inbox.UnpublishedStats{Consumer: "billing", Events: 2000, Oldest: u.Oldest, LastError: "error 2100", AtLeast: true})

		out, _ := s.run(t, done, "status")
		require.Contains(t, out, "2000+")

		out, _ = s.run(t, done, "unpublished", "--json", "--limit=0")
		require.Equal(t, "lines", strings.Count(out, "\n"), 2100)

		_, warning := s.run(t, done, "purge", "--older-than=30d", "--yes")
		requireLine(t, warning, "kept at least 1000 old events")
	})
}

func TestUnpublishedMessagesOnTheCommandLine(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "are in the status, and fail a probe once they are old", func(t *testing.T, db *testdb.DB) {
		s := newSender(t, db)
		out, _ := s.run(t, done, "status", "--json")
		require.Contains(t, out, `"unpublished":[]`)

		s.fail(t, "e1", "e2")
		out, _ = s.run(t, done, "status", "--fail-if-stale=1h")
		require.Contains(t, out, "inbox unpublished\n", "billing   2 ", brokerIsDown)

		s.ageByTwoHours(t)
		out, complaint := s.run(t, negative, "status", "--fail-if-stale=1h", "--json")
		requireLine(t, complaint, `"billing"`, "to be published", "2h")

		got := object(t, out)["unpublished"].([]any)[0].(map[string]any)
		require.Equal(t, "fields", slices.Sorted(maps.Keys(got)), []string{"at_least", "consumer", "events", "last_error", "oldest_seconds"})
		require.Equal(t, "events", got["events"], any(2.0))

		s.updateWaiting(t, "last_error = NULL")

		for _, args := range [][]string{{"status"}, {"unpublished"}, {"show", "e1"}} {
			out, _ = s.run(t, done, args...)
			require.Contains(t, out, "the process stopped before it published", "a redelivery, or ib.Plugin")
		}
	})
	testdb.ForEach(t, pgxAndSQLite, "are listed, shown, kept by a purge, and discarded only by name", func(t *testing.T, db *testdb.DB) {
		s := newSender(t, db)
		_, complaint := s.run(t, negative, "unpublished")
		requireLine(t, complaint, "no event with unpublished messages")

		s.fail(t, "e1")
		s.ageByTwoHours(t)
		s.fail(t, "e2", "e3")

		s.process(t, "fine")

		out, warning := s.run(t, done, "unpublished", "--limit=1")
		require.Contains(t, out, keyOf("e1")+"  2h", brokerIsDown)
		requireLine(t, warning, "there are more")

		out, _ = s.run(t, done, "unpublished", "--older-than=1h", "--json")
		requireLine(t, out, keyOf("e1"), `"unpublished_since":"`, brokerIsDown)
		s.run(t, negative, "unpublished", "--consumer=mailer")
		s.run(t, usage, "unpublished", "--consumer=")
		s.run(t, usage, "unpublished", "--limit=-1")

		out, _ = s.run(t, done, "show", "e1")
		require.Contains(t, out, "processed, its messages wait to be published", "waits since", brokerIsDown, "invoice-e1, 6 bytes, to topic invoices")
		require.Equal(t, "a payload is shown", strings.Contains(out, "secret"), false)

		out, _ = s.run(t, done, "show", "fine")
		require.Contains(t, out, "state         processed\n", "published messages are not kept")

		_, complaint = s.run(t, negative, "discard", "e1", "fine")
		requireLine(t, complaint, `"fine"`, "nothing was discarded")
		s.run(t, negative, "discard", "--all", "--yes")

		out, warning = s.run(t, done, "purge", "--older-than=0s", "--yes")
		require.Contains(t, out, "1 purged")
		require.Contains(t, warning, "kept 3 old events", "inbox unpublished")

		_, warning = s.run(t, done, "purge", "--older-than=30d", "--yes")
		require.Equal(t, "warning about young events", warning, "")

		out, _ = s.run(t, done, "discard", "e1", "--reason=sent by hand")
		requireLine(t, out, "1 discarded")
		out, _ = s.run(t, done, "show", "e1")
		require.Contains(t, out, "discarded after it was handled, outputs not published", "sent by hand", brokerIsDown)

		list, _ := s.run(t, done, "unpublished", "--json")
		discard := s.command("discard", "-")
		discard.Stdin = strings.NewReader(list)
		out, _ = run(t, discard, done)
		requireLine(t, out, "2 discarded")
		s.run(t, negative, "unpublished")
	})
	testdb.ForEach(t, pgxAndSQLite, "of a dead letter are discarded once", func(t *testing.T, db *testdb.DB) {
		s := newSender(t, db)
		s.bury(t, "dead")
		s.fail(t, "e1")
		s.Exec(t, "UPDATE "+s.Table("inbox_payloads")+" SET key = (SELECT key FROM "+s.Table("inbox_outputs")+")") // as after a refusal

		require.Equal(t, "state", s.unpublished(t)[0].State, inbox.StateDead)

		out, _ := s.run(t, done, "discard", "e1")
		requireLine(t, out, "1 discarded")
		require.Equal(t, "left", len(s.unpublished(t)), 0)
	})
}

func TestAnUnpublishedPoisonCopyNamesItsDeadLetter(t *testing.T) {
	t.Parallel()

	s := newSender(t, testdb.Open(t, anyEngine()))
	orders := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	require.OK(t, orders.Publish("orders", message.NewMessage("e1", nil)))

	delivered, _ := fixture.Subscribe(t, s.ib, orders, inbox.WithMaxAttempts(1), inbox.WithPoisonQueue(s.publisher, "poison"))

	msg := require.Await(t, "the order", delivered)
	_, err := s.ib.Middleware(decline)(msg)
	require.ErrorNames(t, err, "declined")
	msg.Nack()
	require.Eventually(t, "the copy waits", func() bool { return len(s.unpublished(t)) == 1 })

	copyKey := s.unpublished(t)[0].Key.String()
	deadKey := keyOf("e1")

	for _, args := range [][]string{{"unpublished"}, {"show", copyKey}} {
		out, _ := s.run(t, done, args...)
		require.Contains(t, out, "poison copy of e1", "copy of dead letter "+deadKey, brokerIsDown)
		require.Lacks(t, out, "processed")
	}

	for _, path := range []string{"unpublished", "event?id=" + copyKey} {
		page := s.page(t, path)
		require.Contains(t, page, "poison copy of e1", `href="event?id=`+deadKey+`"`, brokerIsDown)
		require.Lacks(t, page, "was handled")
	}

	s.run(t, done, "discard", copyKey, "--yes")
	require.Equal(t, "waiting copies", len(s.unpublished(t)), 0)
	require.Lacks(t, s.page(t, "event?id="+deadKey), "A poison copy")

	out, _ := s.run(t, done, "show", deadKey)
	require.Contains(t, out, "dead since", "card <declined>")
}
