package sharing_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRequestsThatLoopOverTheirOwnStatementsTakeThePoolsRoundTrips(t *testing.T) {
	t.Parallel()

	const clients, requests, executions = 8, 10, 20

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, "beside each other", func(t *testing.T, db *testdb.DB) {
		db, line := db.ThroughWire(t)
		setPoolSize(db, 2*clients)

		joined, query := fixture.New(t, db).Inbox.DB(), db.Bind("SELECT count(*) FROM "+db.Table("effects")+" WHERE event = $1")

		request := func(on *sql.DB) error {
			stmt, err := on.PrepareContext(t.Context(), query)
			if err != nil {
				return err
			}
			defer stmt.Close()

			for range executions {
				err = cmp.Or(err, stmt.QueryRowContext(t.Context(), "charge").Scan(new(int)))
			}

			return err
		}

		tripsOn := func(on *sql.DB) int64 {
			before := line.RoundTrips.Load()

			require.OK(t, running.Concurrently(clients, func(int) (err error) {
				for range requests {
					err = cmp.Or(err, request(on))
				}

				return err
			}))

			return (line.RoundTrips.Load() - before) / (clients * requests)
		}

		line.Delay(time.Millisecond)

		if onPool, got := tripsOn(db.DB), tripsOn(joined); got > onPool*4/3 {
			t.Errorf("a request takes %d round trips, and %d on the pool", got, onPool)
		}
	})
}

// The code that sqlc generates prepares its statements at the start, and adds them to each transaction.
func TestOneCallerWithManyStatementsOpensAtMostOneFurtherConnection(t *testing.T) {
	t.Parallel()

	for name, in := range places {
		testdb.ForEach(t, testdb.All, "in "+name, func(t *testing.T, db *testdb.DB) {
			fixture.New(t, db) // migrates

			db = testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
			db.SetMaxOpenConns(0)
			db.SetMaxIdleConns(100)

			s := &fixture.Service{DB: db, Inbox: db.NewUnmigrated(t, fixture.Consumer("billing"), inbox.WithoutPreparedStatements())}
			defer s.Inbox.DB().Close()

			statements := make([]*sql.Stmt, 15)

			for i := range statements {
				stmt, err := s.Inbox.DB().PrepareContext(t.Context(), s.InsertEffect()+strings.Repeat(" ", i))
				require.OK(t, err)

				defer stmt.Close()

				statements[i] = stmt
			}

			for range 10 {
				require.OK(t, in(s, func(ctx context.Context) error { return executeInTx(ctx, s.Inbox.DB(), statements) }))
			}

			most := 2
			if db.Engine == testdb.SQLite { // a second connection can make the caller's commit fail with SQLITE_BUSY
				most = 1
			}

			if open := db.Stats().OpenConnections; open > most {
				t.Errorf("the pool has %d connections, want at most %d", open, most)
			}
		})
	}
}

func executeInTx(ctx context.Context, db *sql.DB, statements []*sql.Stmt) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}

	for _, stmt := range statements {
		if _, err := tx.StmtContext(ctx, stmt).ExecContext(ctx, "charge"); err != nil { //nolint:sqlclosecheck // closed with tx
			return errors.Join(err, tx.Rollback())
		}
	}

	return tx.Commit()
}

func TestAStatementOfAConnLeavesTheServerWhenItIsClosed(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.ExceptPgdriver(testdb.PQ, testdb.MySQL), "also during a transaction", func(t *testing.T, db *testdb.DB) {
		conn, err := fixture.New(t, db).Inbox.DB().Conn(t.Context())
		require.OK(t, err)

		defer conn.Close()

		count := func(query string, before ...any) (n int) {
			require.OK(t, conn.QueryRowContext(t.Context(), query).Scan(append(before, &n)...))

			return n
		}
		onServer := func() int {
			if db.Engine == testdb.PQ {
				return count("SELECT count(*) FROM pg_prepared_statements")
			}

			return count("SHOW SESSION STATUS LIKE 'Com_stmt_prepare'", new(string)) - count("SHOW SESSION STATUS LIKE 'Com_stmt_close'", new(string))
		}

		before := onServer()

		for range 3 {
			stmt, err := conn.PrepareContext(t.Context(), db.InsertEffect())
			require.OK(t, err)

			tx, err := conn.BeginTx(t.Context(), nil)
			require.OK(t, err)
			require.OK(t, errors.Join(errorOf(stmt.ExecContext(t.Context(), "charge")), stmt.Close(), tx.Commit())) //nolint:sqlclosecheck // the test needs this order
		}

		require.Equal(t, "statements on the server", onServer(), before)
	})
}
