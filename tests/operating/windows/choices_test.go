package windows_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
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

var errDeclined = errors.New("declined")

// forEachWindow runs a test with a window without a start, and with a window whose ids without a time come from the indexes.
func forEachWindow(t *testing.T, sentence string, test func(t *testing.T, s *fixture.Service, w inbox.Window)) {
	t.Helper()

	for name, w := range map[string]inbox.Window{"all": everything, "since": {Consumer: "view", Since: time.Now().Add(-time.Hour)}} {
		testdb.ForEachDialect(t, sentence+", with "+name, func(t *testing.T, db *testdb.DB) { test(t, newView(t, db), w) })
	}
}

func choose(w inbox.Window, unfinished, results inbox.Choice) inbox.Window {
	w.Unfinished, w.Results = unfinished, results

	return w
}

// requireRefusal also checks that a count foresees the refusal, and that no table has changed.
func requireRefusal(t *testing.T, s *fixture.Service, w inbox.Window, reason string) {
	t.Helper()

	before := s.Dump(t)

	result, err := s.Inbox.ForgetWindow(t.Context(), w)
	require.ErrorIs(t, err, inbox.ErrUndecided)
	require.ErrorNames(t, err, reason)
	require.Equal(t, "forgotten", result.Events, 0)
	require.Equal(t, "the tables", s.Dump(t), before)

	w.CountOnly = true
	require.ErrorNames(t, forget(t, s, w).Undecided, reason)
}

// serve runs a handler behind a subscriber that keeps the order of all events, and gives each event one attempt.
func serve(t *testing.T, s *fixture.Service, h message.NoPublishHandlerFunc) (orders running.Broker, stop func()) {
	t.Helper()

	orders, router := running.NewBroker(), running.NewRouter(t)
	oneKey := inbox.WithOrderingKey(func(*message.Message) string { return "account" })

	stored, err := s.Inbox.Subscriber("view", orders, oneKey, inbox.WithStrictOrder(), inbox.WithMaxAttempts(1))
	require.OK(t, err)

	router.AddConsumerHandler("view", "orders", stored, h)

	return orders, running.Run(t, router)
}

// block handles the first id, and leaves the second as a dead letter that blocks the others.
func block(t *testing.T, s *fixture.Service, ids ...string) {
	t.Helper()

	orders, stop := serve(t, s, func(msg *message.Message) error {
		_, err := inbox.Once(msg.Context(), "mail", func(context.Context) ([]byte, error) { return []byte("first token"), nil })
		if msg.UUID == ids[1] {
			return errDeclined
		}

		return err
	})
	defer stop()

	orders.DeliverIDs(t, ids...)
	require.Eventually(t, "the blocking letter", func() bool {
		return slices.ContainsFunc(testdb.Dead(t, s.Inbox), func(e inbox.Entry) bool { return e.Blocking })
	})
}

// replay returns "ID TOKEN" for each call of the handler.
func replay(t *testing.T, s *fixture.Service, calls int, ids ...string) []string {
	t.Helper()

	var ran running.List[string]

	orders, stop := serve(t, s, func(msg *message.Message) error {
		token, err := inbox.Once(msg.Context(), "mail", func(context.Context) ([]byte, error) { return []byte("second token"), nil })
		ran.Add(msg.UUID + " " + string(token))

		return err
	})
	defer stop()

	orders.DeliverIDs(t, ids...)
	require.Eventually(t, "the replay", func() bool { return len(ran.All()) == calls })

	return ran.All()
}

func TestStoredMessagesAndResults(t *testing.T) {
	t.Parallel()

	for results, token := range map[inbox.Choice]string{inbox.ChoiceKeep: " first token", inbox.ChoiceDelete: " second token"} {
		forEachWindow(t, "run in their place, if the choice for results is "+string(results), func(t *testing.T, s *fixture.Service, w inbox.Window) {
			ids := []string{"v1", "v2", watermill.NewULID(), "v4"}
			testdb.Bury(t, s.Inbox, "view", "orders", errDeclined, message.NewMessage("blocks nothing", nil))
			block(t, s, ids...)

			requireRefusal(t, s, w, "3 events are stored, 0 leased or edited, 0 unpublished, and 0 stored outside the window (see Window.Unfinished); 2 have")
			requireRefusal(t, s, choose(w, inbox.ChoiceDelete, ""), "2 have results")
			requireRefusal(t, s, choose(w, inbox.ChoiceKeep, ""), "1 have results")
			requireRefusal(t, s, choose(w, "", results), "3 events are stored")

			w = choose(w, inbox.ChoiceDelete, results)
			require.Equal(t, "forgotten", forget(t, s, w), inbox.Forgotten{Events: 4, WithResults: 2, Dead: 1})
			require.Equal(t, "the replay", replay(t, s, 4, ids...), []string{"v1" + token, "v2" + token, ids[2] + " second token", "v4 second token"})
		})
	}
}

func TestStoredMessagesOutsideTheWindow(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "are not released by a deletion", func(t *testing.T, db *testdb.DB) {
		s := newView(t, db)
		block(t, s, "v1", "v2")
		w := inbox.Window{Consumer: "view", All: true, Until: clockOf(t, s), Results: inbox.ChoiceKeep}

		orders, stop := serve(t, s, func(*message.Message) error { return errDeclined })
		orders.DeliverIDs(t, "v3")
		stop()

		requireRefusal(t, s, choose(w, inbox.ChoiceDelete, inbox.ChoiceKeep), "1 stored outside")

		w.Until = time.Time{}
		require.Equal(t, "forgotten in a wider window", forget(t, s, choose(w, inbox.ChoiceDelete, inbox.ChoiceKeep)).Events, 3)
	})

	testdb.ForEachDialect(t, "need a choice if they were received earlier", func(t *testing.T, db *testdb.DB) {
		s := newView(t, db)
		block(t, s, "v1", "v2", "v3")
		w := inbox.Window{Consumer: "view", Since: clockOf(t, s)}
		deliver(t, s, "v0")

		requireRefusal(t, s, w, "2 stored outside")
		requireRefusal(t, s, choose(w, inbox.ChoiceDelete, ""), "2 stored outside")
		require.Equal(t, "forgotten", forget(t, s, choose(w, inbox.ChoiceKeep, "")), inbox.Forgotten{Events: 1})
	})
}

func TestWhatAWindowNeverDeletes(t *testing.T) {
	t.Parallel()

	forEachWindow(t, "unpublished outputs, until they are discarded", func(t *testing.T, s *fixture.Service, w inbox.Window) {
		fixture.NewInvoicing(t, s.Inbox).LeaveUnsent(t, "e1")
		require.Eventually(t, "the publisher's error is saved", func() bool {
			return len(testdb.Entries(t, s.Inbox, inbox.Filter{Unpublished: true})) == 1
		})

		requireRefusal(t, s, w, "1 unpublished")
		requireRefusal(t, s, choose(w, inbox.ChoiceDelete, ""), "1 unpublished")

		_, err := s.Inbox.Discard(t.Context(), keyOf("e1"))
		require.OK(t, err)
		require.Equal(t, "forgotten", forget(t, s, w), inbox.Forgotten{Events: 1})
		require.Equal(t, "steps", s.Count(t, "inbox_steps"), 0)
	})

	forEachWindow(t, "a leased message", func(t *testing.T, s *fixture.Service, w inbox.Window) {
		begun, release := make(chan struct{}), make(chan struct{})
		defer close(release)

		orders, _ := serve(t, s, func(*message.Message) error {
			close(begun)
			<-release

			return nil
		})
		orders.DeliverIDs(t, "e1")
		require.Await(t, "the handler", begun)

		_, err := s.Inbox.ForgetWindow(t.Context(), choose(w, inbox.ChoiceDelete, ""))
		require.ErrorNames(t, err, "1 leased or edited")
		require.Equal(t, "stored messages", s.Count(t, "inbox_payloads"), 1)
	})

	forEachWindow(t, "an edited event, before and after it is handled", func(t *testing.T, s *fixture.Service, w inbox.Window) {
		testdb.Bury(t, s.Inbox, "view", "orders", errDeclined, message.NewMessage("edited", []byte("wrong")))

		letter := testdb.Entries(t, s.Inbox, inbox.Filter{Keys: []inbox.Key{keyOf("edited")}})[0]
		require.OK(t, s.Inbox.RequeueEdited(t.Context(), letter.Key, letter.Revision, []byte("right")))
		requireRefusal(t, s, choose(w, inbox.ChoiceDelete, ""), "1 leased or edited")

		_, stop := serve(t, s, func(*message.Message) error { return nil })
		s.AwaitEmptyQueue(t)
		stop()

		var named []string

		w.KeptEdit = func(e inbox.Entry) { named = append(named, e.Event.ID) }
		require.Equal(t, "forgotten", forget(t, s, w), inbox.Forgotten{Edited: 1})
		require.Equal(t, "named", named, []string{"edited"})
		require.Equal(t, "records", s.Count(t, "inbox"), 1)
	})
}

func TestAWindowOfManyPagesSelectsEachEventOnce(t *testing.T) {
	t.Parallel()

	test := func(t *testing.T, s *fixture.Service) {
		const each = 1100

		clock := func() time.Time { return clockOf(t, s) }
		add := func(prefix string) (ids []string) {
			mark(t, s, each, func(n int) string {
				ids = append(ids, map[bool]string{true: watermill.NewULID(), false: prefix + strconv.Itoa(n)}[n < 50])

				return ids[n]
			})

			return ids
		}

		add("before ")
		w := inbox.Window{Consumer: "view", Since: clock(), Unfinished: inbox.ChoiceDelete}

		want := append(add("handled "), running.Numbered("stored %d", each)...)
		require.OK(t, s.Inbox.Pause(t.Context(), "view"))

		orders, stop := serve(t, s, func(*message.Message) error { return errDeclined })
		orders.DeliverIDs(t, want[each:]...)
		w.Until = clock()
		stop()
		add("after ")

		for _, w.CountOnly = range []bool{true, false} {
			var selected []string

			w.Selected = func(e inbox.Entry) { selected = append(selected, e.Event.ID) }
			require.Equal(t, "the counts", forget(t, s, w), inbox.Forgotten{Events: 2 * each})
			require.Equal(t, "selected", slices.Sorted(slices.Values(selected)), slices.Sorted(slices.Values(want)))
		}

		require.Equal(t, "records and messages", []int{s.Count(t, "inbox"), s.Count(t, "inbox_payloads")}, []int{2 * each, 0})
	}

	testdb.ForEachDialect(t, "in one table", func(t *testing.T, db *testdb.DB) { test(t, newView(t, db)) })
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "in partitions", func(t *testing.T, db *testdb.DB) {
		test(t, newView(t, db, inbox.WithPartitioning(time.Hour)))
	})
}

// clockOf returns a time of the database that is later than all records so far.
func clockOf(t *testing.T, s *fixture.Service) time.Time {
	t.Helper()

	result, err := s.Inbox.ForgetWindow(t.Context(), inbox.Window{Consumer: "nobody", Since: time.Now(), CountOnly: true})
	require.OK(t, err)

	return result.Until
}

func TestASmallWindowReadsLittle(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "among ids without a time", func(t *testing.T, db *testdb.DB) {
		pool := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
		pool.SetMaxOpenConns(1) // so that all counts are published at once

		s := newView(t, pool)
		pool.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, processed_at, consumer, source, event_id, event_type)
			SELECT ('f' || substr(md5(i::text), 2))::uuid, now() - i * interval '1 minute', 'view', 'orders', i, ''
			FROM generate_series(1, 100000) AS i`)
		pool.Exec(t, "ANALYZE "+db.Table("inbox"))

		w := inbox.Window{Consumer: "view", Since: time.Now().Add(-100*time.Minute - 30*time.Second)}
		require.Equal(t, "forgotten", forget(t, s, w).Events, 100)
		require.OK(t, pool.Close()) // PostgreSQL publishes what a connection has read when it ends

		const ledger = " FROM pg_stat_user_tables WHERE schemaname = $1 AND relname = 'inbox'"

		require.Eventually(t, "the counts", func() bool { return db.Int(t, "SELECT n_tup_del"+ledger, db.Schema) == 100 })

		read := db.Int(t, "SELECT seq_tup_read + idx_tup_fetch"+ledger, db.Schema)
		require.Equal(t, fmt.Sprint(read, " rows are fewer than 2,000"), read < 2000, true)
	})
}
