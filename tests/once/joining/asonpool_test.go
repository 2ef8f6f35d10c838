package joining_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// exec sends a statement.
type exec func(ctx context.Context, statement string, args ...any) error

// client is what a repository needs from database/sql or from pgx.
type client struct {
	exec     exec
	transact func(ctx context.Context, fn func(tx exec) error) error // errFailed only rolls back
}

func sqlClient(db *sql.DB) client {
	execOn := func(target testdb.Execer) exec {
		return func(ctx context.Context, statement string, args ...any) error {
			return errorOf(target.ExecContext(ctx, statement, args...))
		}
	}

	return client{execOn(db), func(ctx context.Context, fn func(exec) error) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}

		if err := fn(execOn(tx)); err != nil {
			return errors.Join(unlessOnPurpose(err), tx.Rollback())
		}

		return tx.Commit()
	}}
}

func pgxClient(pool *pgxinbox.Pool) client {
	execOnPool := func(ctx context.Context, statement string, args ...any) error {
		return errorOf(pool.Exec(ctx, statement, args...))
	}

	return client{execOnPool, func(ctx context.Context, fn func(exec) error) error {
		return unlessOnPurpose(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			return fn(func(ctx context.Context, statement string, args ...any) error {
				return errorOf(tx.Exec(ctx, statement, args...))
			})
		}))
	}}
}

// withClients runs a test through Inbox.DB and through a pgx pool, alone and in a batch.
func withClients(t *testing.T, engines []testdb.Engine, sentence string, test func(t *testing.T, s *service, c client)) {
	t.Helper()

	inBothModes(t, engines, sentence, func(t *testing.T, s *service) { test(t, s, sqlClient(s.joined)) })
	withPgxPool(t, sentence+" through pgx", func(t *testing.T, s *service, pool *pgxinbox.Pool) { test(t, s, pgxClient(pool)) })
}

// requireOnPool requires these effects from fn without a handler, and deletes them.
func (s *service) requireOnPool(t *testing.T, fn func(ctx context.Context) error, effects ...string) {
	t.Helper()

	limit := s.Stats().MaxOpenConnections
	s.SetMaxOpenConns(0)
	require.OK(t, fn(t.Context()))
	s.SetMaxOpenConns(limit)

	s.RequireOnce(t, effects...)
	s.Exec(t, "DELETE FROM "+s.Table("effects"))
}

func TestWorkBesideATransaction(t *testing.T) {
	t.Parallel()

	withClients(t, testdb.Postgres, "is not undone by ROLLBACK TO if a function writes", func(t *testing.T, s *service, c client) {
		s.Exec(t, "CREATE FUNCTION "+s.Table("note")+"() RETURNS void LANGUAGE sql AS $$"+s.add("noted")+"$$")

		rollBackTo := func(callsInside bool) func(ctx context.Context) error {
			return func(ctx context.Context) error {
				return c.transact(ctx, func(tx exec) error {
					call := c.exec
					if callsInside {
						call = tx
					}

					return cmp.Or(tx(ctx, s.add("kept")), tx(ctx, "SAVEPOINT a"), call(ctx, "SELECT "+s.Table("note")+"()"), tx(ctx, "ROLLBACK TO a"))
				})
			}
		}

		s.requireOnPool(t, rollBackTo(false), "kept", "noted")
		require.ErrorNames(t, s.handle(t, rollBackTo(false)), "would also undo")
		s.RequireOnce(t)

		require.OK(t, s.handle(t, rollBackTo(true)))
		s.RequireOnce(t, "kept")
	})

	withClients(t, testdb.Servers, "may fail if that transaction only reads", func(t *testing.T, s *service, c client) {
		s.Exec(t, "CREATE TABLE "+s.Table("seen")+" (id integer PRIMARY KEY)")
		s.Exec(t, "INSERT INTO "+s.Table("seen")+" VALUES (1)")

		tolerate := func(ctx context.Context) error {
			err := c.transact(ctx, func(tx exec) error {
				err := tx(ctx, "SELECT 1")
				_ = c.exec(ctx, "INSERT INTO "+s.Table("seen")+" VALUES (1)")

				return cmp.Or(err, errFailed)
			})

			return cmp.Or(err, c.exec(ctx, s.add("after")))
		}

		s.requireOnPool(t, tolerate, "after")
		require.OK(t, s.handle(t, tolerate))
		s.RequireOnce(t, "after")
	})
}

// redeliver delivers the same event to each function.
func (s *service) redeliver(calls ...func(ctx context.Context) error) (errs []error) {
	for _, fn := range calls {
		errs = append(errs, s.Handle("e1", fn))
	}

	return errs
}

func TestAStepOfOnce(t *testing.T) {
	t.Parallel()

	// The first attempt fails after the step, the second succeeds, and the third is a duplicate.
	countCalls := func(t *testing.T, s *service, work func(ctx context.Context) error) (calls int) {
		s.SetMaxOpenConns(3)

		step := func(ctx context.Context) error {
			return errorOf(inbox.Once(ctx, "outer", func(ctx context.Context) ([]byte, error) {
				return inbox.Once(ctx, "inner", func(ctx context.Context) ([]byte, error) {
					calls++

					return nil, work(ctx)
				})
			}))
		}

		errs := s.redeliver(func(ctx context.Context) error { return cmp.Or(step(ctx), errFailed) }, step, step)
		require.ErrorIs(t, errs[0], errFailed)
		require.OK(t, errors.Join(errs[1:]...))

		return calls
	}

	withClients(t, testdb.Servers, "that writes is finished only with the commit", func(t *testing.T, s *service, c client) {
		require.Equal(t, "calls", countCalls(t, s, func(ctx context.Context) error { return c.exec(ctx, s.add("paid")) }), 2)
		s.RequireOnce(t, "paid")
		s.Log.RequireWarnings(t)
	})

	withClients(t, testdb.Servers, "may write in InTx", func(t *testing.T, s *service, _ client) {
		countCalls(t, s, func(ctx context.Context) error {
			return inbox.InTx(ctx, func(tx *sql.Tx) error { return s.WriteEffect(ctx, tx, "paid") })
		})
		s.RequireOnce(t, "paid")
	})

	withClients(t, testdb.Servers, "may write in its own transaction", func(t *testing.T, s *service, c client) {
		countCalls(t, s, func(ctx context.Context) error {
			return c.transact(ctx, func(tx exec) error { return tx(ctx, s.add("paid")) })
		})
		s.RequireOnce(t, "paid")
	})

	on(t, []testdb.Engine{testdb.PGX}, "may write in a batch or a COPY of pgx", func(t *testing.T, s *service) {
		raw := openPgxPool(t, s.DSN)

		pool := pgxinbox.NewPool(s.Inbox, raw)
		s.SetMaxOpenConns(3)

		steps := func(ctx context.Context) error {
			_, batchErr := inbox.Once(ctx, "batch", func(ctx context.Context) ([]byte, error) {
				var batch pgx.Batch

				batch.Queue("SELECT pg_sleep(0)")
				batch.Queue(s.add("batch"))

				return nil, pool.SendBatch(ctx, &batch).Close()
			})
			_, copyErr := inbox.Once(ctx, "copy", func(ctx context.Context) ([]byte, error) {
				return nil, errorOf(pool.CopyFrom(ctx, pgx.Identifier{s.Schema, "effects"}, []string{"event"}, pgx.CopyFromRows([][]any{{"copy"}})))
			})

			return errors.Join(batchErr, copyErr)
		}

		require.OK(t, s.redeliver(func(ctx context.Context) error { return cmp.Or(steps(ctx), errFailed) }, steps)[1])
		s.RequireOnce(t, "batch", "copy")
	})

	withClients(t, testdb.Servers, "is not repeated for a function that may write", func(t *testing.T, s *service, c client) {
		require.Equal(t, "calls", countCalls(t, s, func(ctx context.Context) error { return c.exec(ctx, "SELECT reverse('a')") }), 1)
		s.requireWarnings(t, "write-in-once", 1)
	})
}

func TestAnImplicitCommit(t *testing.T) {
	t.Parallel()

	for name, fail := range map[string]func(ctx context.Context, s *service) error{
		"a failure": func(context.Context, *service) error { return errFailed },
		"an ignored failure of the session": func(ctx context.Context, s *service) error {
			_ = s.transact(ctx, func(tx *sql.Tx) error { return cmp.Or(s.WriteEffect(ctx, tx, "own"), s.Write(ctx, "other"), errFailed) })

			return nil
		},
	} {
		inBothModes(t, []testdb.Engine{testdb.MySQL}, "does not record an event before "+name, func(t *testing.T, s *service) {
			rebuild := func(ctx context.Context) error {
				return cmp.Or(errorOf(s.joined.ExecContext(ctx, "TRUNCATE "+s.Table("effects"))), s.Write(ctx, "rebuilt"))
			}

			s.requireOnPool(t, rebuild, "rebuilt")

			errs := s.redeliver(
				func(ctx context.Context) error { return cmp.Or(rebuild(ctx), fail(ctx, s)) },
				rebuild,
				func(ctx context.Context) error { return s.Write(ctx, "duplicate") },
			)
			require.Equal(t, "the first attempt fails", errs[0] != nil, true)
			require.OK(t, errors.Join(errs[1:]...))
			s.RequireOnce(t, "rebuilt")
			s.requireWarnings(t, "lost-after-commit", 0)
		})
	}

	inBothModes(t, []testdb.Engine{testdb.MySQL}, "records the event after LOCK TABLES and UNLOCK TABLES", func(t *testing.T, s *service) {
		locked := func(ctx context.Context) error {
			err := errorOf(s.joined.ExecContext(ctx, "LOCK TABLES "+s.Table("effects")+" WRITE"))

			return cmp.Or(err, s.Write(ctx, "locked"), errorOf(s.joined.ExecContext(ctx, "UNLOCK TABLES")))
		}

		require.OK(t, errors.Join(s.redeliver(locked, func(ctx context.Context) error { return s.Write(ctx, "duplicate") })...))
		s.RequireOnce(t, "locked")
	})

	inBothModes(t, []testdb.Engine{testdb.MySQL}, "lets a repository's transaction commit", func(t *testing.T, s *service) {
		rebuild := func(ctx context.Context) error {
			return s.transact(ctx, func(tx *sql.Tx) error {
				return cmp.Or(s.WriteEffect(ctx, tx, "old"), errorOf(tx.ExecContext(ctx, "TRUNCATE "+s.Table("effects"))), s.WriteEffect(ctx, tx, "rebuilt"))
			})
		}

		s.requireOnPool(t, rebuild, "rebuilt")
		require.OK(t, errors.Join(s.redeliver(rebuild, func(ctx context.Context) error { return s.Write(ctx, "duplicate") })...))
		s.RequireOnce(t, "rebuilt")
	})
}
