package partitions_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/ops/upkeep"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMigrate(t *testing.T) {
	t.Parallel()
	forOneDriver(t, "creates partitions for the previous period, the current one, and some in advance", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned)

		var want []string
		for i := -1; i <= 3; i++ {
			want = append(want, "inbox_p_"+hour(today().Add(time.Duration(i)*day)))
		}

		want = append(want, "inbox_p_default")
		require.Equal(t, "partitions", names(t, ib), want)
		require.OK(t, ib.Migrate(context.Background()))
		require.Equal(t, "partitions", names(t, ib), want)

		stats, err := ib.Stats(context.Background())
		require.OK(t, err)
		require.Equal(t, "number of partitions", stats.Partitions, len(want))
		require.Equal(t, "end of the oldest", stats.OldestPartition, today())
	})
	testdb.ForEach(t, testdb.Postgres, "finds them where a role has backslashes escape", withSmallPool(func(t *testing.T, db *testdb.DB) {
		db.New(t, partitioned)

		dsn := db.DSN
		if db.Int(t, "SHOW server_version_num") < 190000 { // later versions refuse the setting
			dsn += "&options=-c%20standard_conforming_strings%3Doff"
		}

		ib := testdb.Reopen(t, db.Engine, dsn, db.Schema).NewUnmigrated(t, partitioned)
		require.OK(t, ib.Migrate(context.Background()))

		stats, err := ib.Stats(context.Background())
		require.OK(t, err)
		require.Equal(t, "end of the oldest", stats.OldestPartition, today())
	}))
	forOneDriver(t, "has nothing to do after the SQL of Schema was applied, even twice", func(t *testing.T, db *testdb.DB) {
		ddl, err := inbox.Schema(inbox.Postgres, inbox.WithTable(db.Inbox()), partitioned)
		require.OK(t, err)

		for range 2 {
			for statement := range strings.SplitSeq(strings.TrimSpace(ddl), ";\n\n") {
				db.Exec(t, statement)
			}
		}

		before := names(t, db.New(t))
		require.Equal(t, "partitions", names(t, db.New(t, partitioned)), before)
		require.Equal(t, "number of partitions", len(before), 6)
	})
	forOneDriver(t, "makes missing tables again, whether the ledger is in partitions or not", func(t *testing.T, db *testdb.DB) {
		db.New(t)
		db.Exec(t, "DROP TABLE "+db.Table("inbox_steps"))

		ib := db.New(t, partitioned, consumer)
		before := names(t, ib)

		dropFrom(t, db, today().Add(3*day))
		deliverAll(t, ib, db, eventAt(today().Add(3*day)))
		db.Exec(t, "DROP TABLE "+db.Table("inbox_migrations"))
		require.OK(t, ib.Migrate(t.Context()))
		require.Equal(t, "partitions", names(t, ib), slices.Delete(before, len(before)-2, len(before)-1))

		db.Exec(t, "DROP TABLE "+db.Table("inbox")+", "+db.Table("inbox_upkeep"))
		require.Equal(t, "number of partitions", len(names(t, db.New(t, partitioned))), 6)
	})
	forOneDriver(t, "does not change partitions if the inbox has no WithPartitioning", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned)
		require.Equal(t, "partitions", names(t, db.New(t)), names(t, ib))
	})
}

func TestPartitions(t *testing.T) {
	t.Parallel()
	// Report: Wolverine 4209.
	forOneDriver(t, "have each event once, on both sides of each bound and far away from all", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned, consumer)
		events := []string{
			"untimed", eventAt(time.UnixMilli(0)), eventAt(time.UnixMilli(1)), eventAt(time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)),
			eventAt(time.UnixMilli(1<<47 - 1)), eventAt(time.UnixMilli(1 << 47)), eventAt(today().Add(-40 * day)),
		}

		for i := -2; i <= 5; i++ {
			boundary := today().Add(time.Duration(i) * day)
			events = append(events, eventAt(boundary.Add(-time.Millisecond)), eventAt(boundary))
		}

		other := db.New(t, consumer) // an inbox without the option for partitions

		deliverAll(t, ib, db, events...)
		deliverAll(t, other, db, events...)
		deliverAll(t, ib, db, events...)
		db.RequireOnce(t, events...)
		require.Equal(t, "events of today", in(t, db, hour(today())), 2)
		require.Equal(t, "events without a partition", in(t, db, "default"), 5+3+3+2)
	})
	forOneDriver(t, "that were never made leave their events to the default one, also if making them was interrupted", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned, consumer)
		name := "inbox_p_" + hour(today())
		r := storeOf(t, db.DB, db).Tables.RangeOf(today(), today().Add(day))
		db.Exec(t, "DROP TABLE "+db.Table(name))
		db.Exec(t, fmt.Sprintf("ALTER TABLE %s ADD CONSTRAINT partitions_being_made CHECK (key < '%s' OR key >= '%s') NOT VALID", db.Table("inbox_p_default"), r.From, r.To))
		db.Exec(t, fmt.Sprintf("COMMENT ON CONSTRAINT partitions_being_made ON %s IS '%s'", db.Table("inbox_p_default"), name))
		require.OK(t, duty(t, db.DB, db, 0).KeepPartitions(t.Context()))

		event := eventAt(time.Now())
		deliverAll(t, ib, db, event)
		db.RequireOnce(t, event)
	})
	testdb.ForEach(t, testdb.Postgres, "leave their events to the default one if the process is stopped while it makes them", withSmallPool(func(t *testing.T, db *testdb.DB) {
		db.New(t, partitioned)

		s := storeOf(t, db.DB, db)
		tomorrow := today().Add(day)
		ranges := dropFrom(t, db, tomorrow)
		ctx, stop := context.WithCancel(t.Context())

		transactions := 0
		err := postgres.Engine{}.MakePartitions(ctx, func(ctx context.Context, l store.Limits, fn func(tx *store.Tx) error) error {
			err := s.Within(ctx, l, fn)
			if transactions++; transactions == 2 {
				stop()
			}

			return err
		}, ranges)
		require.ErrorNames(t, err, "canceled")

		event := eventAt(tomorrow)
		deliverAll(t, db.NewUnmigrated(t, consumer), db, event)
		db.RequireOnce(t, event)
	}))
	testdb.ForEach(t, testdb.Postgres, "are made with an error that says what to do if the database is lost meanwhile", withSmallPool(func(t *testing.T, db *testdb.DB) {
		db.New(t, partitioned)

		s := storeOf(t, db.DB, db)
		tomorrow := today().Add(day)
		ranges := dropFrom(t, db, tomorrow)
		transactions := 0
		err := postgres.Engine{}.MakePartitions(t.Context(), func(ctx context.Context, l store.Limits, fn func(tx *store.Tx) error) error {
			if transactions++; transactions > 2 {
				return errors.New("database lost")
			}

			return s.Within(ctx, l, fn)
		}, ranges)
		require.ErrorNames(t, err, "database lost", "ALTER TABLE")

		db.Exec(t, regexp.MustCompile(`ALTER TABLE .* partitions_being_made`).FindString(err.Error()))

		event := eventAt(tomorrow)
		deliverAll(t, db.NewUnmigrated(t, consumer), db, event)
		db.RequireOnce(t, event)
	}))
	forOneDriver(t, "are made after reading the default one once, except for those of which it has an event", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned, consumer)
		before := names(t, ib)
		s := storeOf(t, db.DB, db)
		ranges := dropFrom(t, db, today())
		deliverAll(t, ib, db, eventAt(today().Add(2*day)), "untimed")

		scans := func(tx *store.Tx) int {
			n, err := store.Get[int](t.Context(), tx, `SELECT seq_scan FROM pg_stat_xact_user_tables WHERE relid = '`+s.Tables.Default().String()+`'::regclass`)
			require.OK(t, err)

			return n
		}

		scanned := 0
		require.OK(t, postgres.Engine{}.MakePartitions(t.Context(), func(ctx context.Context, l store.Limits, fn func(tx *store.Tx) error) error {
			return s.Within(ctx, store.Limits{Lock: l.Lock}, func(tx *store.Tx) error {
				earlier := scans(tx)
				err := fn(tx)

				if err == nil {
					scanned += scans(tx) - earlier
				}

				return err
			})
		}, ranges))
		require.Equal(t, "how often the default partition was read", scanned, 1)
		require.Equal(t, "partitions", names(t, ib), slices.Delete(before, 3, 4))
		require.Equal(t, "constraints left", db.Int(t, "SELECT count(*) FROM pg_constraint WHERE conname = 'partitions_being_made' AND connamespace = $1::regnamespace", db.Schema), 0)
	})
	forOneDriver(t, "are made although that takes longer than the role may wait", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned)
		before := names(t, ib)
		dropFrom(t, db, today().Add(2*day))

		tx := db.Hold(t, "LOCK TABLE ONLY "+db.Table("inbox_p_default")+" IN SHARE UPDATE EXCLUSIVE MODE") // as a vacuum does

		d := duty(t, db.Hasty(t).DB, db, 0)
		made := running.Go(func() error { return d.KeepPartitions(context.Background()) })

		require.Eventually(t, "it has waited for longer", func() bool {
			return db.Int(t, `SELECT count(*) FROM pg_stat_activity AS a JOIN pg_locks AS l USING (pid)
				WHERE l.relation = $1::regclass AND NOT l.granted AND now() - a.query_start > interval '2500 ms'`, db.Table("inbox_p_default")) > 0
		})
		require.OK(t, tx.Rollback())
		require.OK(t, require.Await(t, "the partitions", made))
		require.Equal(t, "partitions", names(t, ib), before)
	})
	forOneDriver(t, "can be created by several processes at once", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned, consumer)
		before := names(t, ib)

		for _, name := range slices.Concat(before[:2], before[3:5]) { // tomorrow may begin too soon
			db.Exec(t, "DROP TABLE "+db.Table(name))
		}

		event := eventAt(today())
		deliverAll(t, ib, db, event)

		duties := make([]*upkeep.Upkeep, 4)
		for i := range duties {
			duties[i] = duty(t, db.DB, db, 0)
		}

		require.OK(t, running.Concurrently(len(duties), func(i int) error { return duties[i].KeepPartitions(context.Background()) }))
		require.Equal(t, "partitions that have not begun, and the default one", names(t, ib), before[2:])
		deliverAll(t, ib, db, event)
		db.RequireOnce(t, event)
	})
	forOneDriver(t, "stay if the period changes, and new ones begin after them", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned, consumer)
		event := eventAt(today().Add(day))
		deliverAll(t, ib, db, event)

		ib = db.New(t, inbox.WithPartitioning(time.Hour), consumer)
		require.Equal(t, "number of partitions", len(names(t, ib)), 6)
		deliverAll(t, ib, db, event)
		db.RequireOnce(t, event)
	})
}

// dropFrom drops the partitions from a day on, and returns their ranges.
func dropFrom(t *testing.T, db *testdb.DB, first time.Time) (ranges []store.Range) {
	t.Helper()

	for at := first; !at.After(today().Add(3 * day)); at = at.Add(day) {
		r := storeOf(t, db.DB, db).Tables.RangeOf(at, at.Add(day))
		ranges = append(ranges, r)
		db.Exec(t, "DROP TABLE "+db.Table(r.Name))
	}

	return ranges
}

func TestWithPartitioning(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.SQLite)

	for _, period := range []time.Duration{-time.Hour, 0, time.Minute, 90 * time.Minute, 367 * day} {
		_, err := inbox.New(db.DB, inbox.Postgres, inbox.WithPartitioning(period))
		require.ErrorNames(t, err, "WithPartitioning("+period.String()+")")
	}

	_, err := inbox.New(db.DB, inbox.SQLite, partitioned)
	require.ErrorNames(t, err, "WithPartitioning(24h0m0s)", "sqlite has no partitions")
	require.Equal(t, "partitions", names(t, db.New(t)), nil)

	for _, name := range []string{"inbox_p_default", "a_P_2026120900"} {
		_, err = inbox.New(db.DB, inbox.Postgres, inbox.WithTable(name))
		require.ErrorNames(t, err, name)
	}
}
