package joining_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A sql.Result locks the connection of its statement, even after the pool has given that connection to another caller.
func TestAHandlerReadsAResultWhileARequestWaitsForItsRow(t *testing.T) {
	t.Parallel()

	type reader = func(sql.Result, error) error

	for name, update := range map[string]func(ctx context.Context, s *service, query string, read reader) error{
		"after a statement": func(ctx context.Context, s *service, query string, read reader) error {
			return read(s.joined.ExecContext(ctx, query))
		},
		"after its own commit": func(ctx context.Context, s *service, query string, read reader) error {
			var result sql.Result

			err := s.transact(ctx, func(tx *sql.Tx) error {
				stmt, err := tx.PrepareContext(ctx, query)
				if err != nil {
					return err
				}
				defer stmt.Close()

				result, err = stmt.ExecContext(ctx)

				return err
			})

			return read(result, err)
		},
		"before its own commit": func(ctx context.Context, s *service, query string, read reader) error {
			stmt, err := s.joined.PrepareContext(ctx, query)
			if err != nil {
				return err
			}

			t.Cleanup(func() { _ = stmt.Close() })

			return s.transact(ctx, func(tx *sql.Tx) error {
				joined := tx.StmtContext(ctx, stmt)
				defer joined.Close()

				return read(joined.ExecContext(ctx))
			})
		},
	} {
		testdb.ForEach(t, testdb.Servers, name, func(t *testing.T, db *testdb.DB) {
			s := newCounterService(t, db, 8)
			query, request := s.increment(), make(chan error, 1)

			require.OK(t, s.handle(t, func(ctx context.Context) error {
				return update(ctx, s, query, func(result sql.Result, err error) error {
					if err != nil {
						return err
					}

					go func() { request <- s.raise(t.Context()) }()

					db.AwaitLock(t, query)

					return errorOf(result.RowsAffected())
				})
			}))
			require.OK(t, require.Await(t, "the request", request))
			require.Equal(t, "increments", s.count(t), 2)
		})
	}
}

// modernc's driver returns a nil result for such a text, so Inbox.DB must not read a result that nobody has asked for.
func TestATextWithoutAStatementSucceeds(t *testing.T) {
	t.Parallel()

	s := newService(t, testdb.OpenWithEffects(t, testdb.SQLite))
	exec := func(ctx context.Context) error { return errorOf(s.joined.ExecContext(ctx, "-- the end of a script")) }

	require.OK(t, exec(inbox.WithoutTx(t.Context())))
	require.OK(t, s.handle(t, exec))
}
