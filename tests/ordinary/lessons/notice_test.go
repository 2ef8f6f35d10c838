package lessons_test

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var causes = map[inbox.Dialect]string{
	inbox.Postgres: "the handler went on after a failed statement",
	inbox.MySQL:    "the handler needs another isolation level",
}

//nolint:paralleltest // replaces the default logger
func TestTheDefaultLoggerShowsARepeatOnce(t *testing.T) {
	defer slog.SetDefault(slog.Default())

	for _, engine := range testdb.Included(t, testdb.PQ, testdb.MySQL) {
		var output running.Output

		slog.SetDefault(slog.New(slog.NewTextHandler(&output, nil)))

		db := testdb.OpenWithEffects(t, engine)
		ib := db.New(t, fixture.Consumer("billing"))
		ids, begun := running.Numbered("e%d", 4), make(chan struct{})
		arrivals := make(chan struct{}, 2*len(ids))

		go func() {
			for range ids {
				<-arrivals
			}

			close(begun)
		}()

		require.OK(t, running.Concurrently(len(ids), func(i int) error {
			return (&fixture.Service{Inbox: ib}).Handle(ids[i], func(ctx context.Context) error {
				arrivals <- struct{}{}
				<-begun

				return learner(ctx, db, ib.DB(), ids[i])
			})
		}))
		require.OK(t, ib.DB().Close())
		require.Equal(t, "repeated calls", len(arrivals), len(ids))
		require.Equal(t, "lines in "+output.End(), strings.Count(output.End(), "\n"), 1)

		require.Contains(t, output.End(), "level=INFO", "remote calls", "idempotency key", "inbox.Once", "consumer=billing", causes[engine.Dialect])
	}
}

func TestTheHandlersErrorNamesTheCause(t *testing.T) {
	t.Parallel()

	onEachServer(t, func(t *testing.T, db *testdb.DB) {
		var first error

		start(t, db).calls(t, func(ctx context.Context, db *testdb.DB, repo *sql.DB, id string) error {
			err := learner(ctx, db, repo, id)
			first = cmp.Or(first, err)

			return err
		})
		require.ErrorNames(t, first, "cannot continue, because "+causes[db.Engine.Dialect])
	})
}

// Two instances update two rows in opposite orders.
func TestARepeatAfterADeadlockIsLogged(t *testing.T) {
	t.Parallel()

	onEachServer(t, func(t *testing.T, db *testdb.DB) {
		accounts := db.Table("accounts")
		db.Exec(t, "CREATE TABLE "+accounts+" (id INT PRIMARY KEY, n INT)")
		db.Exec(t, "INSERT INTO "+accounts+" VALUES (0, 0), (1, 0)")

		var calls atomic.Int32

		instances, bothHaveLocked := []instance{start(t, db), start(t, db)}, make(chan struct{})

		require.OK(t, running.Concurrently(len(instances), func(i int) error {
			raise := func(ctx context.Context, id int) error {
				_, err := instances[i].Inbox.DB().ExecContext(ctx, fmt.Sprint("UPDATE ", accounts, " SET n = n + 1 WHERE id = ", id))

				return err
			}

			return instances[i].Handle(fmt.Sprint("e", i), func(ctx context.Context) error {
				err := raise(ctx, i)
				if calls.Add(1) == 2 {
					close(bothHaveLocked)
				}

				<-bothHaveLocked

				return cmp.Or(err, raise(ctx, 1-i))
			})
		}))

		count := func(text string) int { return instances[0].Log.Count(text) + instances[1].Log.Count(text) }

		require.Equal(t, "the sum", db.Int(t, "SELECT sum(n) FROM "+accounts), 4)
		require.Equal(t, "calls", calls.Load(), 3)
		require.Equal(t, "notices, and lines with the cause", []int{count("repeated-handler"), count("a deadlock")}, []int{1, 1})
	})
}

func TestARepeatAfterASerializationFailureIsLogged(t *testing.T) {
	t.Parallel()

	for _, batch := range []int{1, 4} {
		testdb.ForEach(t, testdb.Postgres, fmt.Sprint("with batches of ", batch), func(t *testing.T, db *testdb.DB) {
			s, ids := start(t, db, inbox.WithBatching(batch)), running.Numbered("e%d", 8)

			var failed sync.Map

			require.OK(t, running.Concurrently(len(ids), func(i int) error {
				return s.Handle(ids[i], func(ctx context.Context) error {
					if _, hasFailed := failed.LoadOrStore(i, true); hasFailed {
						return s.Write(ctx, ids[i])
					}

					_, err := s.Inbox.DB().ExecContext(ctx, "DO $$ BEGIN RAISE SQLSTATE '40001'; END $$")

					return err
				})
			}))

			db.RequireOnce(t, ids...)
			require.Equal(t, "notices", s.Log.Count("a serialization failure"), 1)
		})
	}
}
