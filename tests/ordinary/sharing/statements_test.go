package sharing_test

import (
	"context"
	"database/sql"
	"runtime"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// place runs code in a request or in a handler.
type place func(s *fixture.Service, fn func(ctx context.Context) error) error

var places = map[string]place{
	"a request": func(_ *fixture.Service, fn func(context.Context) error) error { return fn(context.Background()) },
	"a handler": func(s *fixture.Service, fn func(context.Context) error) error {
		return s.Handle(watermill.NewUUID(), fn)
	},
}

func TestAStatementThatIsPreparedForEachCallSurvivesAMigration(t *testing.T) {
	t.Parallel()

	for name, in := range places {
		testdb.ForEach(t, testdb.Servers, "in "+name, func(t *testing.T, db *testdb.DB) {
			s, query := fixture.New(t, db, fixture.Consumer("billing")), "SELECT * FROM "+db.Table("effects")

			slowRequest, err := s.Inbox.DB().PrepareContext(t.Context(), query)
			require.OK(t, err)

			defer slowRequest.Close()

			read := func(int) error {
				return in(s, func(ctx context.Context) error { return errorOf(perCall{s.Inbox.DB()}.exec(ctx, nil, query, nil)) })
			}

			require.OK(t, running.Concurrently(inFlight, read))
			db.Exec(t, "ALTER TABLE "+db.Table("effects")+" ADD COLUMN amount integer")
			require.OK(t, running.Concurrently(inFlight, read))
		})
	}
}

func TestANewPrepareSurvivesAMigrationWhileAnotherRequestExecutesItsText(t *testing.T) {
	t.Parallel()

	for name, in := range places {
		testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "in "+name, func(t *testing.T, db *testdb.DB) {
			s := fixture.New(t, db, fixture.Consumer("billing"))
			insert := s.InsertEffect() + " RETURNING *"

			loop, err := s.Inbox.DB().PrepareContext(t.Context(), insert)
			require.OK(t, err)

			defer loop.Close()

			require.OK(t, errorOf(loop.ExecContext(t.Context(), "first")))

			unread, err := loop.QueryContext(t.Context(), "unread")
			require.OK(t, err)

			defer unread.Close()

			require.OK(t, errorOf(loop.ExecContext(t.Context(), "on a second connection")))
			db.Exec(t, "ALTER TABLE "+db.Table("effects")+" ADD COLUMN amount integer")

			require.OK(t, in(s, func(ctx context.Context) error {
				return errorOf(perCall{s.Inbox.DB()}.exec(ctx, nil, insert, []any{"migrated"}))
			}))
			require.OK(t, unread.Err())
			db.RequireOnce(t, "first", "unread", "on a second connection", "migrated")
		})
	}
}

// The procedure fails with the code of a stale statement.
func TestAKeptCallThatFailsAfterItsOwnCommitIsNotRepeated(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.Postgres, "in a request", func(t *testing.T, db *testdb.DB) {
		s, procedure := fixture.New(t, db), db.Table("charge")
		db.Exec(t, "CREATE PROCEDURE "+procedure+"(text) LANGUAGE plpgsql AS $$ BEGIN "+
			s.InsertEffect()+"; COMMIT; RAISE feature_not_supported; END $$")

		stmt, err := s.Inbox.DB().PrepareContext(t.Context(), "CALL "+procedure+"($1)")
		require.OK(t, err)

		defer stmt.Close()

		charges := []string{"1", "2", "3"}
		for _, charge := range charges {
			require.ErrorNames(t, errorOf(stmt.ExecContext(t.Context(), charge)), "feature_not_supported")
		}

		db.RequireOnce(t, charges...)
	})
}

func TestAKeptStatementStaysPreparedUntilItIsClosed(t *testing.T) {
	t.Parallel()

	for preparer, prepareIn := range places {
		for user, useIn := range places {
			testdb.ForEach(t, testdb.Postgres, "prepared in "+preparer+" and used in "+user, func(t *testing.T, db *testdb.DB) {
				db.SetMaxOpenConns(1)

				var (
					s    = fixture.New(t, db, fixture.Consumer("billing"))
					stmt *sql.Stmt
				)

				require.OK(t, prepareIn(s, func(ctx context.Context) (err error) {
					stmt, err = s.Inbox.DB().PrepareContext(ctx, s.InsertEffect()) //nolint:sqlclosecheck // closed below

					return err
				}))

				use := func() {
					require.OK(t, useIn(s, func(ctx context.Context) error { return errorOf(stmt.ExecContext(ctx, "charge")) }))
				}
				preparedAt := func() []string {
					runtime.GC()

					return db.Lines(t, "SELECT prepare_time::text FROM pg_prepared_statements WHERE statement = '"+s.InsertEffect()+"'")
				}

				require.Eventually(t, "the statement stays prepared", func() bool {
					use()

					const old = "SELECT count(*) FROM pg_prepared_statements WHERE statement = $1 AND prepare_time < now() - interval '2 s'"

					return db.Int(t, old, s.InsertEffect()) == 1
				})

				first := preparedAt()
				for range 3 {
					use()
					require.Equal(t, "the time of its preparation", preparedAt(), first)
				}

				require.OK(t, stmt.Close())
				require.Eventually(t, "the statement is closed", func() bool { return len(preparedAt()) == 0 })
			})
		}
	}
}
