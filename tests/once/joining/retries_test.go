package joining_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAStatementThatKillsItsConnection(t *testing.T) {
	t.Parallel()

	const size = 8

	for name, run := range map[string]func(ctx context.Context, db *sql.DB, query string) error{
		"as a text": func(ctx context.Context, db *sql.DB, query string) error { return errorOf(db.ExecContext(ctx, query)) },
		"prepared": func(ctx context.Context, db *sql.DB, query string) error {
			prepared, err := db.PrepareContext(ctx, query)
			if err != nil {
				return err
			}
			defer prepared.Close()

			return errorOf(prepared.ExecContext(ctx))
		},
	} {
		onPool(t, testdb.Postgres, size, "runs as often as on the pool, "+name, func(t *testing.T, s *service) {
			countRuns := func(db *sql.DB, sequence string) int {
				s.Exec(t, "CREATE SEQUENCE "+sequence)
				require.OK(t, running.Concurrently(size, func(int) error { return errorOf(db.ExecContext(t.Context(), "SELECT pg_sleep(0.1)")) }))

				err := run(t.Context(), db, "SELECT nextval('"+sequence+"'), pg_terminate_backend(pg_backend_pid()), pg_sleep(10)")
				require.Equal(t, "the statement has failed", err != nil, true)

				return testdb.Reopen(t, s.Engine, s.DSN, s.Schema).Int(t, "SELECT last_value FROM "+sequence)
			}

			s.SetMaxIdleConns(size)
			require.Equal(t, "runs", countRuns(s.joined, s.Table("joined")), countRuns(s.DB.DB, s.Table("plain")))
		})
	}
}
