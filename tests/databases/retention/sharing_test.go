package retention_test

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var archiving = inbox.WithArchive(func(context.Context, []inbox.Entry) error { return nil })

// keeping returns the options of a service that keeps records and dead letters equally long.
func keeping(d time.Duration, more ...inbox.Option) []inbox.Option {
	return append(more, inbox.WithRetention(d), inbox.WithDeadLetterRetention(d))
}

// recordOf returns the registry's record of the consumer "billing", or "".
func recordOf(t *testing.T, db *testdb.DB) string {
	t.Helper()

	return db.Lines(t, "SELECT COALESCE(max(last_error), '') FROM "+db.Table("inbox_upkeep")+" WHERE duty = 'consumer billing'")[0]
}

// stoppedBilling is a service that has left a record and a dead letter, which are 10 hours old.
func stoppedBilling(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()
	db.SetTiming(t, func(d *timing.Durations) { d.Settle = time.Millisecond })

	s := newService(t, db, opts...)
	require.OK(t, s.Handle("processed", func(context.Context) error { return nil }))
	bury(t, s, "dead")
	s.makeOld(t, 10*time.Hour)
	s.shift(t, "inbox_payloads", "dead_at", 10*time.Hour)
	require.Eventually(t, "the consumer's record", func() bool { return recordOf(t, db) != "" })

	return s
}

// asInLastRelease removes what the last release does not record.
func asInLastRelease(t *testing.T, db *testdb.DB) {
	t.Helper()

	var fields map[string]json.RawMessage

	require.OK(t, json.Unmarshal([]byte(recordOf(t, db)), &fields))
	delete(fields, "dead_letter_retention")
	delete(fields, "archives")

	encoded, err := json.Marshal(fields)
	require.OK(t, err)
	db.Exec(t, db.Bind("UPDATE "+db.Table("inbox_upkeep")+" SET last_error = $1 WHERE duty = 'consumer billing'"), string(encoded))
}

// upkeepBy runs a router with one quiet handler, until the duties "purge" and "dead letters" have had a pass.
func upkeepBy(t *testing.T, db *testdb.DB, handler string, opts ...inbox.Option) fixture.Log {
	t.Helper()

	passes := map[string]chan error{"purge": make(chan error, 1), "dead letters": make(chan error, 1)}
	s := fixture.New(t, db, append(opts, inbox.WithHooks(inbox.Hooks{Upkept: func(_ context.Context, duty string, err error) {
		select {
		case passes[duty] <- err:
		default:
		}
	}}))...)

	stop := runQuietly(t, s.Inbox, handler)
	for duty, pass := range passes {
		require.OK(t, require.Await(t, duty, pass))
	}

	stop()

	return s.Log
}

func runQuietly(t *testing.T, ib *inbox.Inbox, handler string) (stop func()) {
	t.Helper()

	router := running.NewRouter(t)
	router.AddPlugin(ib.Plugin)
	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler(handler, "orders", running.NewBroker(), func(*message.Message) error { return nil })

	return running.Run(t, router)
}

// left returns what remains of the two events of stoppedBilling.
func (s *service) left(t *testing.T) (ids []string) {
	t.Helper()

	for _, state := range []inbox.State{inbox.StateProcessed, inbox.StateDead} {
		for _, e := range testdb.Entries(t, s.Inbox, inbox.Filter{State: state}) {
			if isDiscarded := state == inbox.StateProcessed && e.Event.ID == "dead"; !isDiscarded {
				ids = append(ids, e.Event.ID)
			}
		}
	}

	return ids
}

func TestTheLongestRetentionApplies(t *testing.T) {
	t.Parallel()

	both := []string{"processed", "dead"}
	short := keeping(time.Hour)

	for sentence, c := range map[string]struct {
		billing, mailer []inbox.Option
		isIncomplete    bool
		left            []string
		logged          string
	}{
		"a longer retention":     {billing: keeping(20 * time.Hour), mailer: short, left: both, logged: "keeps them for 20h"},
		"an expired retention":   {billing: keeping(5 * time.Hour), mailer: short, logged: "keeps them for 5h"},
		"a shorter retention":    {billing: short, mailer: keeping(20 * time.Hour), left: both},
		"no retention":           {mailer: short, left: both, logged: "keeps them for ever"},
		"dead letters for ever":  {billing: short[:1], mailer: short, left: both[1:], logged: "keeps them for ever"},
		"an archive":             {billing: keeping(time.Hour, archiving), mailer: short, left: both, logged: "archives"},
		"an archive in both":     {billing: keeping(time.Hour, archiving), mailer: keeping(time.Hour, archiving)},
		"an incomplete record":   {billing: short, mailer: short, isIncomplete: true, left: both, logged: "has not"},
		"the same, but archived": {billing: short, mailer: keeping(time.Hour, archiving), isIncomplete: true, left: both[1:], logged: "has not"},
	} {
		testdb.ForEachDialect(t, sentence, withSmallPool(func(t *testing.T, db *testdb.DB) {
			s := stoppedBilling(t, db, c.billing...)
			if c.isIncomplete {
				asInLastRelease(t, db)
			}

			log := upkeepBy(t, db, "mailer", c.mailer...)
			require.Equal(t, "left", s.left(t), c.left)

			lines := log.Lines(watermill.ErrorLogLevel, `consumer "billing" `+c.logged)
			require.Equal(t, "the consumer is logged", len(lines) > 0, c.logged != "")
		}))
	}
}

func TestARetentionEnds(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "when its consumer is retired, even after the mark has expired", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := stoppedBilling(t, db)
		asInLastRelease(t, db)
		require.OK(t, s.Inbox.MarkConsumer(t.Context(), billing, inbox.MarkRetired, inbox.Attribution{}))
		db.Exec(t, "DELETE FROM "+db.Table("inbox_upkeep")+" WHERE duty LIKE 'heartbeat mark %'")

		upkeepBy(t, db, "mailer", keeping(time.Hour)...).RequireWarnings(t)
		require.Equal(t, "left", len(s.left(t)), 0)
	}))

	testdb.ForEachDialect(t, "at once when its own service shortens it", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := stoppedBilling(t, db, archiving)
		asInLastRelease(t, db)
		db.SetTiming(t, func(d *timing.Durations) { d.Settle = time.Hour }) // the record stays as it is

		upkeepBy(t, db, billing, keeping(time.Hour)...).RequireWarnings(t)
		require.Equal(t, "left", len(s.left(t)), 0)
	}))
}

func TestAStartRecordsTheRetention(t *testing.T) {
	t.Parallel()

	restart := func(t *testing.T, db *testdb.DB, opts ...inbox.Option) {
		t.Helper()

		before := recordOf(t, db)
		stop := runQuietly(t, db.New(t, opts...), billing)
		require.Eventually(t, "a new record", func() bool { return recordOf(t, db) != before })
		stop()
	}

	testdb.ForEachDialect(t, "of a consumer without messages", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := stoppedBilling(t, db, keeping(time.Hour)...)
		asInLastRelease(t, db)
		restart(t, db, keeping(20*time.Hour)...)

		log := upkeepBy(t, db, "mailer", keeping(time.Hour)...)
		require.Equal(t, "lines about the new retention", log.Count("keeps them for 20h"), 2)
		require.Equal(t, "left", len(s.left(t)), 2)
	}))

	testdb.ForEachDialect(t, "of a retired consumer", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := stoppedBilling(t, db)
		require.OK(t, s.Inbox.MarkConsumer(t.Context(), billing, inbox.MarkRetired, inbox.Attribution{}))
		restart(t, db)

		upkeepBy(t, db, "mailer", keeping(time.Hour)...)
		require.Equal(t, "left", len(s.left(t)), 2)
	}))
}

func TestAShortJobRecordsItsRetention(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "when Run ends", withSmallPool(func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Settle", time.Hour)

		job := newService(t, db)
		stop := fixture.StartUpkeep(t, job.Inbox)
		require.OK(t, job.Handle("processed", func(context.Context) error { return nil }))
		stop()
		job.makeOld(t, 10*time.Hour)

		upkeepBy(t, db, "mailer", keeping(time.Hour)...)
		require.Equal(t, "left", job.left(t), []string{"processed"})
	}))
}

func TestTheWarningAboutKeptRowsHasTheWholeCommand(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.Default())
	db.SetDuration(t, "Settle", time.Hour)

	for _, former := range []string{"billing", "Ann's billing"} {
		s := fixture.New(t, db, fixture.Consumer(former))
		stop := fixture.StartUpkeep(t, s.Inbox)
		require.OK(t, s.Handle("e1", func(context.Context) error { return nil }))
		stop()
	}

	log := upkeepBy(t, db, "invoicing", keeping(time.Hour)...)
	require.ErrorNames(t, log.Errors()[0].Err, `inbox mark 'Ann'\''s billing' billing retired`)
}

func TestAProcessThatStandsByLogsWhoKeepsTheRows(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "while the keeper does the upkeep", withSmallPool(func(t *testing.T, db *testdb.DB) {
		fixture.StartUpkeep(t, stoppedBilling(t, db).Inbox)
		require.Eventually(t, "the first pass", func() bool {
			return db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_upkeep")+" WHERE duty = 'stale'") == 1
		})

		mailer := fixture.New(t, db, inbox.WithRetention(time.Hour))
		runQuietly(t, mailer.Inbox, "mailer")
		require.Eventually(t, "the warning", func() bool { return mailer.Log.Count(`consumer "billing" keeps them for ever`) == 1 })
	}))
}

func TestPurgeRefusesWhileAConsumerArchives(t *testing.T) {
	t.Parallel()

	requireRefusal := func(t *testing.T, db *testdb.DB, words ...string) {
		t.Helper()

		_, err := db.New(t).Purge(t.Context(), time.Hour)
		require.ErrorNames(t, err, words...)
		require.Equal(t, "events", db.Count(t, "inbox"), 2)
	}
	requirePurge := func(t *testing.T, ib *inbox.Inbox) {
		t.Helper()

		rows, err := ib.Purge(t.Context(), time.Hour)
		require.OK(t, err)
		require.Equal(t, "purged", rows, 1)
	}

	testdb.ForEachDialect(t, "unless the purge archives too", withSmallPool(func(t *testing.T, db *testdb.DB) {
		stoppedBilling(t, db, archiving)
		requireRefusal(t, db, `"billing" archives`, "WithArchive")
		requirePurge(t, db.New(t, archiving))
	}))

	testdb.ForEachDialect(t, "or may archive, until it is retired", withSmallPool(func(t *testing.T, db *testdb.DB) {
		s := stoppedBilling(t, db)
		asInLastRelease(t, db)
		requireRefusal(t, db, `"billing"`, "whether it archives", "retired")

		require.OK(t, s.Inbox.MarkConsumer(t.Context(), billing, inbox.MarkRetired, inbox.Attribution{}))
		require.OK(t, s.Inbox.MarkConsumer(t.Context(), billing, inbox.MarkNone, inbox.Attribution{}))
		requireRefusal(t, db, `"billing"`)

		require.OK(t, s.Inbox.MarkConsumer(t.Context(), billing, inbox.MarkRetired, inbox.Attribution{}))
		requirePurge(t, db.New(t))
	}))

	testdb.ForEachDialect(t, "but not for a longer retention", withSmallPool(func(t *testing.T, db *testdb.DB) {
		stoppedBilling(t, db)
		requirePurge(t, db.New(t))
	}))
}
