package lessons_test

import (
	"context"
	"database/sql"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/inboxtest"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func teach(t *testing.T, db *testdb.DB) {
	t.Helper()
	require.Equal(t, "calls in the first process", start(t, db).calls(t, learner), 2)
}

func TestAFurtherReplicaCallsItsHandlerAsOftenAsPlainWatermill(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		pool int
		opts []inbox.Option
	}{
		"by default":       {pool: 0},
		"on a pool of one": {pool: 1},
		"with batches":     {pool: 3, opts: []inbox.Option{inbox.WithBatching(4)}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			onEachServer(t, func(t *testing.T, db *testdb.DB) {
				db.SetMaxOpenConns(c.pool)
				teach(t, db)

				var calls atomic.Int32

				replica, ids := start(t, db, c.opts...), running.Numbered("e%d", 8)

				require.OK(t, running.Concurrently(len(ids), func(i int) error {
					return replica.Handle(ids[i], func(ctx context.Context) error {
						calls.Add(1)

						return learner(ctx, db, replica.Inbox.DB(), ids[i])
					})
				}))
				require.Equal(t, "calls", int(calls.Load()), len(ids))
				require.Equal(t, "effects", db.Count(t, "effects"), 1+len(ids))
				require.Equal(t, "notices", replica.Log.Count("repeated-handler"), 0)
			})
		})
	}
}

func TestSerializableEndsTheLesson(t *testing.T) {
	t.Parallel()

	onMySQL(t, func(t *testing.T, db *testdb.DB) {
		teach(t, db)
		require.Equal(t, "calls on the way to SERIALIZABLE", start(t, db).calls(t, locker), 2)
		require.Equal(t, "calls after a restart", start(t, db).calls(t, observer), 1)
		require.Equal(t, "stable views", db.Effects(t)["stable"], 1)
	})
}

func TestARecalledLevelIsLoggedOnce(t *testing.T) {
	t.Parallel()

	onMySQL(t, func(t *testing.T, db *testdb.DB) {
		first := start(t, db)
		first.calls(t, learner)
		require.Equal(t, "notices of the process that has learned", first.Log.Count("recalled-level"), 0)

		second := start(t, db)
		second.calls(t, observer)
		second.calls(t, observer)
		require.Equal(t, "notices of the next process", second.Log.Count("recalled-level"), 1)
		second.Log.RequireWarnings(t)

		overriding := start(t, db, inbox.WithConsumerTxOptions("billing", &sql.TxOptions{Isolation: sql.LevelRepeatableRead}))
		overriding.calls(t, observer)
		require.Equal(t, "notices with the option", overriding.Log.Count("recalled-level"), 0)
		require.Equal(t, "stable views with the option", db.Effects(t)["stable"], 1)
	})
}

func TestALevelThatIsSetWins(t *testing.T) {
	t.Parallel()

	onMySQL(t, func(t *testing.T, db *testdb.DB) {
		teach(t, db)

		start(t, db).calls(t, observer)
		require.Equal(t, "current views with the lesson", db.Effects(t)["current"], 1)

		start(t, db, inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelRepeatableRead})).calls(t, observer)
		require.Equal(t, "stable views at the user's level", db.Effects(t)["stable"], 1)

		// At READ COMMITTED, this handler would be repeated.
		variable := db.Rows(t, "SHOW VARIABLES WHERE Variable_name IN ('tx_isolation', 'transaction_isolation')")[0][0]
		strict := testdb.Reopen(t, db.Engine, db.DSN+"&"+variable+"=%27SERIALIZABLE%27", db.Schema)
		require.Equal(t, "calls at the server's level", start(t, strict).calls(t, locker), 1)

		require.Equal(t, "calls with the lesson, which has stayed", start(t, db).calls(t, learner), 1)
	})
}

func TestALessonThatCannotBeSavedCostsOneRepeat(t *testing.T) {
	t.Parallel()

	onEachServer(t, func(t *testing.T, db *testdb.DB) {
		teach(t, db)
		db.Exec(t, "UPDATE "+db.Table("inbox_upkeep")+" SET last_error = 'damaged' WHERE duty LIKE 'lesson %'")

		locking := db.Hold(t, "UPDATE "+db.Table("inbox_upkeep")+" SET last_error = '' WHERE duty LIKE 'lesson %'")

		db.SetDuration(t, "Lesson", 2*time.Second) // the default

		s := start(t, db)
		require.Equal(t, "calls", []int{s.calls(t, learner), s.calls(t, learner)}, []int{2, 1})
		require.Equal(t, "failed writes", s.Log.Count("could not share"), 1)
		s.Log.RequireWarnings(t)

		require.OK(t, locking.Rollback())
		db.SetDuration(t, "Lesson", require.Patience)
		teach(t, db)
		require.Equal(t, "calls once the lesson is saved", start(t, db).calls(t, learner), 1)
	})
}

func TestALessonThatCannotBeReadLeavesTheHandlerItsTime(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Postgres, "behind a Timeout", func(t *testing.T, db *testdb.DB) {
		s := start(t, db)
		db.Hold(t, "LOCK TABLE "+db.Table("inbox_upkeep"))

		ctx, cancel := context.WithTimeout(t.Context(), 1900*time.Millisecond)
		defer cancel()

		require.OK(t, fixture.Handle(s.Inbox, message.NewMessageWithContext(ctx, "e1", nil), func(ctx context.Context) error {
			return s.Write(ctx, "e1")
		}))
		db.RequireOnce(t, "e1")
	})
}

func TestARoleWithoutTheUpkeepTableOnlyRepeats(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Postgres, "at each start", func(t *testing.T, db *testdb.DB) {
		role := db.Schema + "_service"

		db.New(t)
		db.Exec(t, "CREATE ROLE "+role+"; GRANT USAGE ON SCHEMA "+db.Schema+" TO "+role)
		t.Cleanup(func() { db.Exec(t, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
		db.Exec(t, "GRANT ALL ON ALL TABLES IN SCHEMA "+db.Schema+" TO "+role+"; REVOKE ALL ON "+db.Table("inbox_upkeep")+" FROM "+role)

		for range 2 {
			restricted, log := testdb.Reopen(t, db.Engine, db.DSN+"&options=-c%20role%3D"+role, db.Schema), fixture.NewLog()
			ib := restricted.NewUnmigrated(t, fixture.Consumer("billing"), inbox.WithLogger(log))
			s := instance{&fixture.Service{DB: restricted, Inbox: ib}}

			require.Equal(t, "calls", []int{s.calls(t, learner), s.calls(t, learner)}, []int{2, 1})
			require.Equal(t, "failed reads and writes", log.Count("could not share"), 2)
			log.RequireWarnings(t)
			require.OK(t, ib.DB().Close())
		}
	})
}

func TestInboxtestRemembersNothing(t *testing.T) {
	t.Parallel()

	onEachServer(t, func(t *testing.T, db *testdb.DB) {
		inTest := func() int {
			env := inboxtest.NewWith(t, db.DB, db.Engine.Dialect,
				inbox.WithTable(db.Inbox()), fixture.Consumer("billing"), inbox.WithLogger(inboxtest.StrictLogger(t)))

			return instance{&fixture.Service{DB: db, Inbox: env.Inbox}}.calls(t, learner)
		}

		require.Equal(t, "calls in the first test", inTest(), 2)
		teach(t, db)
		require.Equal(t, "calls in the next test", inTest(), 2)
	})
}
