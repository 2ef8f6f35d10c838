package lessons_test

import (
	"cmp"
	"context"
	"database/sql"
	"log/slog"
	"strings"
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
