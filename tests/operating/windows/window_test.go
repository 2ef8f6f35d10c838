// Package windows_test tests Inbox.ForgetWindow on every engine: what it forgets, what it keeps, and when it ends.
package windows_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var everything = inbox.Window{Consumer: "view", All: true}

func newView(t testing.TB, db *testdb.DB, opts ...inbox.Option) *fixture.Service {
	t.Helper()

	return fixture.New(t, db, append([]inbox.Option{fixture.Consumer("view"), fixture.Source("orders")}, opts...)...)
}

// deliver returns the ids whose handler has run.
func deliver(t *testing.T, s *fixture.Service, ids ...string) (ran []string) {
	t.Helper()

	for _, id := range ids {
		require.OK(t, s.Handle(id, func(context.Context) error {
			ran = append(ran, id)

			return nil
		}))
	}

	return ran
}

// forget returns the counts, without the window's end.
func forget(t *testing.T, s *fixture.Service, w inbox.Window) inbox.Forgotten {
	t.Helper()

	result, err := s.Inbox.ForgetWindow(t.Context(), w)
	require.OK(t, err)

	result.Until = time.Time{}

	return result
}

func keyOf(id string) inbox.Key {
	return inbox.KeyOf(inbox.Event{Consumer: "view", Source: "orders", ID: id})
}

// markHandled records events that were handled at a time.
func markHandled(t *testing.T, s *fixture.Service, at string, ids ...string) {
	t.Helper()

	for _, id := range ids {
		deliver(t, s, id)
		s.Exec(t, fmt.Sprintf("UPDATE %s SET processed_at = '%s' WHERE event_id = '%s'", s.DB.Inbox(), at, id))
	}
}

func TestAReplayRunsOnlyTheWindow(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "with and without a time in the ids", func(t *testing.T, db *testdb.DB) {
		s, timed := newView(t, db), watermill.NewULID()
		others := []*fixture.Service{
			newView(t, db, fixture.Consumer("billing")), newView(t, db, fixture.Consumer("view ")),
			newView(t, db, fixture.Consumer("View")), newView(t, db, fixture.Source("refunds")),
		}

		for _, other := range others {
			deliver(t, other, "first")
		}

		zone := map[inbox.Dialect]string{inbox.Postgres: "+00"}[db.Engine.Dialect]
		markHandled(t, s, "2025-01-08 08:59:59.999"+zone, "before")
		markHandled(t, s, "2025-01-08 09:00:00.000"+zone, "first", timed)
		markHandled(t, s, "2025-01-08 11:29:59.999"+zone, "last")
		markHandled(t, s, "2025-01-08 11:30:00.000"+zone, "after")

		since := time.Date(2025, 1, 8, 10, 0, 0, 0, time.FixedZone("CET", 3600))
		w := inbox.Window{Consumer: "view", Source: "orders", Since: since, Until: since.Add(150 * time.Minute), CountOnly: true}
		all := []string{"before", "first", timed, "last", "after"}

		require.Equal(t, "the count", forget(t, s, w), inbox.Forgotten{Events: 3})
		require.Equal(t, "the replay after a count", deliver(t, s, all...), nil)

		w.CountOnly = false
		require.Equal(t, "forgotten", forget(t, s, w), inbox.Forgotten{Events: 3})
		require.Equal(t, "the replay", deliver(t, s, all...), all[1:4])
		require.Equal(t, "the same window after the replay", forget(t, s, w), inbox.Forgotten{})

		for _, other := range others {
			require.Equal(t, "another consumer's or source's replay", deliver(t, other, "first"), nil)
		}

		require.Equal(t, "all sources", forget(t, s, everything), inbox.Forgotten{Events: 6})
	})
}

func TestWhatAWindowKeeps(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "is counted, and skipped by the replay", func(t *testing.T, db *testdb.DB) {
		s := newView(t, db)
		ib, ctx := s.Inbox, t.Context()

		deliver(t, s, "processed", "erased")
		fixture.NewInvoicing(t, ib).LeaveUnsent(t, "unpublished")

		for _, id := range []string{"dead", "discarded", "cancelled", "stored"} {
			testdb.Bury(t, ib, "view", "orders", errors.New("no such customer"), message.NewMessage(id, nil))
		}

		for _, action := range []func() (int64, error){
			func() (int64, error) { return ib.Erase(ctx, keyOf("erased")) },
			func() (int64, error) { return ib.Discard(ctx, keyOf("discarded")) },
			func() (int64, error) { return ib.Requeue(ctx, keyOf("cancelled"), keyOf("stored")) },
			func() (int64, error) { return ib.Cancel(ctx, keyOf("cancelled")) },
		} {
			_, err := action()
			require.OK(t, err)
		}

		want := inbox.Forgotten{Events: 1, Stored: 1, Dead: 1, Unpublished: 1, Resolved: 3}
		require.Equal(t, "the count", forget(t, s, inbox.Window{Consumer: "view", All: true, Unfinished: inbox.ChoiceKeep, CountOnly: true}), want)
		require.Equal(t, "forgotten", forget(t, s, choose(everything, inbox.ChoiceKeep, "")), want)
		require.Equal(t, "the replay", deliver(t, s, "processed", "erased", "dead", "discarded", "cancelled", "stored"), []string{"processed"})
		require.Equal(t, "stored messages", db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_payloads")), 2)
		require.Equal(t, "unpublished outputs", len(db.WaitingOutputs(t)), 1)
	})
}

func TestWhatGoesWithAForgottenEvent(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "its placeholder, but not a kept event's", func(t *testing.T, db *testdb.DB) {
		s := newView(t, db, inbox.WithFormerIdentity(func(_ *message.Message, ev inbox.Event) (inbox.Event, bool) {
			ev.Source = "former"

			return ev, true
		}))
		deliver(t, s, "e1", "erased")

		_, err := s.Inbox.Erase(t.Context(), keyOf("erased"))
		require.OK(t, err)

		require.Equal(t, "forgotten", forget(t, s, everything).Events, 1)
		require.Equal(t, "records", db.Lines(t, "SELECT event_id FROM "+db.Inbox()), []string{"erased", "erased"})
		require.Equal(t, "the replay", deliver(t, s, "e1", "erased"), []string{"e1"})
	})
}

// mark records many events as processed. id returns the id of each number.
func mark(t testing.TB, s *fixture.Service, events int, id func(n int) string) {
	t.Helper()

	_, err := s.Inbox.Import(t.Context(), func(yield func(inbox.Event, error) bool) {
		for n := range events {
			if !yield(inbox.Event{Consumer: "view", Source: "orders", ID: id(n)}, nil) {
				return
			}
		}
	})
	require.OK(t, err)
}

func TestAWindowEndsWhenTheCallBegins(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "so a running replay's events stay", func(t *testing.T, db *testdb.DB) {
		s := newView(t, db)
		mark(t, s, 2500, strconv.Itoa)

		var meanwhile []string

		w := inbox.Window{Consumer: "view", All: true, Until: time.Now().Add(time.Hour), Progress: func(so inbox.Forgotten) {
			meanwhile = append(meanwhile, deliver(t, s, running.Numbered(fmt.Sprint(so.Events, " new%d"), 10)...)...)
		}}

		result, err := s.Inbox.ForgetWindow(t.Context(), w)
		require.OK(t, err)
		require.Equal(t, "forgotten", result.Events, 2500)
		require.Equal(t, "the end is not in the future", result.Until.Before(time.Now()), true)
		require.Equal(t, "records", db.Int(t, "SELECT count(*) FROM "+db.Inbox()), len(meanwhile))
	})
}

func TestAnInterruptedCallCountsWhatItHasDeleted(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "and the next call completes it", func(t *testing.T, db *testdb.DB) {
		s := newView(t, db)
		mark(t, s, 2500, strconv.Itoa)

		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()

		result, err := s.Inbox.ForgetWindow(ctx, inbox.Window{Consumer: "view", All: true, Progress: func(inbox.Forgotten) { interrupt() }})
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, "forgotten at first", result.Events, 1000)
		require.Equal(t, "forgotten then", forget(t, s, everything).Events, 1500)
	})
}

func TestALockedRecordIsForgottenWhenItIsFree(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, "and blocks no other record", func(t *testing.T, db *testdb.DB) {
		s := newView(t, db)
		deliver(t, s, "locked", "free")

		key := "'" + keyOf("locked").String() + "'"
		if db.Engine.Dialect == inbox.MySQL {
			key = "X" + strings.ReplaceAll(key, "-", "")
		}

		tx := db.Hold(t, "SELECT 1 FROM "+db.Inbox()+" AS l WHERE l.key = "+key+" FOR UPDATE")
		forgotten := running.Go(func() int64 {
			result, _ := s.Inbox.ForgetWindow(t.Context(), everything)

			return result.Events
		})

		require.Eventually(t, "the free record is forgotten", func() bool { return db.Int(t, "SELECT count(*) FROM "+db.Inbox()) == 1 })
		require.Equal(t, "the replay meanwhile", deliver(t, s, "free"), []string{"free"})
		require.OK(t, tx.Rollback())
		require.Equal(t, "forgotten", require.Await(t, "the result", forgotten), 2)
		require.Equal(t, "the replay", deliver(t, s, "locked", "free"), []string{"locked"})
	})
}

func TestAWindowSpansPartitions(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "of periods and without a time", func(t *testing.T, db *testdb.DB) {
		s := newView(t, db, inbox.WithPartitioning(time.Hour))
		ids := []string{watermill.NewULID(), "01ARZ3NDEKTSV4RRFFQ69G5FAV", "untimed"}

		deliver(t, s, ids...)
		require.Equal(t, "forgotten", forget(t, s, everything).Events, 3)
		require.Equal(t, "the replay", deliver(t, s, ids...), ids)
	})
}

func TestAWindowThatIsUnclearForgetsNothing(t *testing.T) {
	t.Parallel()

	s, now := newView(t, testdb.Open(t, testdb.Default())), time.Now()
	deliver(t, s, "e1")

	for complaint, w := range map[string]inbox.Window{
		"consumer":            {All: true},
		"either Since":        {Consumer: "view"},
		"Since or All":        {Consumer: "view", All: true, Since: now},
		"not after its start": {Consumer: "view", Since: now, Until: now},
		"keep, delete":        {Consumer: "view", All: true, Results: "drop"},
		"255 bytes":           {Consumer: strings.Repeat("v", 256), All: true},
	} {
		_, err := s.Inbox.ForgetWindow(t.Context(), w)
		require.ErrorNames(t, err, complaint)
	}

	require.Equal(t, "the replay", deliver(t, s, "e1"), nil)
}

func TestSkippedDuplicatesAreLoggedAtPowersOf100(t *testing.T) {
	t.Parallel()

	counts := func(s *fixture.Service) (counts []any) {
		for _, line := range s.Log.Captured()[watermill.InfoLogLevel] {
			if line.Fields[advice.NameField] == "skipped-duplicates" {
				counts = append(counts, line.Fields["count"])
				require.Equal(t, "the link", strings.HasSuffix(fmt.Sprint(line.Fields["replays"]), "docs/replay.md"), true)
			}
		}

		return counts
	}

	s := newView(t, testdb.Open(t, testdb.Default()))
	deliver(t, s, "e1")
	require.Equal(t, "lines without a duplicate", counts(s), nil)

	for range 250 {
		deliver(t, s, "e1")
	}

	require.Equal(t, "counts", counts(s), []any{int64(1), int64(100)})
	s.Log.RequireWarnings(t)

	stored := newView(t, s.DB)
	topic := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	require.OK(t, topic.Publish("orders", message.NewMessage("e1", nil)))

	sub, err := stored.Inbox.Subscriber("view", topic)
	running.CloseLater(t, sub, err)

	_, err = sub.Subscribe(t.Context(), "orders")
	require.OK(t, err)
	require.Eventually(t, "the subscriber's line", func() bool { return len(counts(stored)) == 1 })
}
