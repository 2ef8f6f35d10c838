package joining_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func openPgxPool(t *testing.T, dsn string) *pgxpool.Pool {
	t.Helper()

	pool, err := pgxpool.New(t.Context(), dsn)
	require.OK(t, err)
	t.Cleanup(pool.Close)

	return pool
}

// withPgxPool runs a test with and without batching.
func withPgxPool(t *testing.T, sentence string, test func(t *testing.T, s *service, pool *pgxinbox.Pool)) {
	t.Helper()
	inBothModes(t, []testdb.Engine{testdb.PGX}, sentence, func(t *testing.T, s *service) {
		pool := openPgxPool(t, s.DSN)
		test(t, s, pgxinbox.NewPool(s.Inbox, pool))
	})
}

// useAllOfPgx has the effects in pgxEffects.
func useAllOfPgx(ctx context.Context, s *service, pool *pgxinbox.Pool) error {
	var batch pgx.Batch

	batch.Queue(s.InsertEffect(), "batch")
	batch.Queue("SELECT 'callback'").QueryRow(func(row pgx.Row) error {
		var value string

		err := row.Scan(&value)

		return cmp.Or(err, errorOf(pool.Exec(ctx, s.InsertEffect(), value)))
	})

	nested := func(effect string, outcome error) error {
		return unlessOnPurpose(pgx.BeginFunc(ctx, pool, func(outer pgx.Tx) error {
			return cmp.Or(pgx.BeginFunc(ctx, outer, func(inner pgx.Tx) error {
				return cmp.Or(errorOf(inner.Prepare(ctx, "effect", s.InsertEffect())), errorOf(inner.Exec(ctx, "effect", effect)))
			}), outcome)
		}))
	}

	return errors.Join(
		pool.Ping(ctx),
		errorOf(pool.Exec(ctx, s.InsertEffect(), "exec")),
		pool.QueryRow(ctx, s.InsertEffect()+" RETURNING 1", "row").Scan(new(int)),
		pool.SendBatch(ctx, &batch).Close(),
		errorOf(pool.CopyFrom(ctx, pgx.Identifier{s.Schema, "effects"}, []string{"event"}, pgx.CopyFromRows([][]any{{"copy"}}))),
		nested("committed", nil), nested("undone", errFailed),
	)
}

var pgxEffects = []string{"exec", "row", "batch", "callback", "copy", "committed"}

func TestPgxPool(t *testing.T) {
	t.Parallel()

	withPgxPool(t, "joins under a handler, and is the pool after its commit", func(t *testing.T, s *service, pool *pgxinbox.Pool) {
		var stale context.Context

		s.requireAtomic(t, func(ctx context.Context) error {
			stale = context.WithoutCancel(ctx)

			return useAllOfPgx(ctx, s, pool)
		}, pgxEffects...)
		s.Exec(t, "DELETE FROM "+s.Table("effects"))
		require.OK(t, useAllOfPgx(stale, s, pool))
		s.RequireOnce(t, pgxEffects...)
	})

	withPgxPool(t, "is the pool outside a handler", func(t *testing.T, s *service, pool *pgxinbox.Pool) {
		require.OK(t, useAllOfPgx(t.Context(), s, pool))
		s.RequireOnce(t, pgxEffects...)
	})

	withPgxPool(t, "serves goroutines that write between rows, also with DB", func(t *testing.T, s *service, pool *pgxinbox.Pool) {
		s.requireAtomic(t, func(ctx context.Context) error {
			return running.Concurrently(3, func(i int) error {
				var value string

				rows, _ := pool.Query(ctx, abc)
				defer rows.Close()

				return errorOf(pgx.ForEachRow(rows, []any{&value}, func() error {
					if i == 0 {
						return s.Write(ctx, value+"0")
					}

					return unlessOnPurpose(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
						return cmp.Or(errorOf(tx.Exec(ctx, s.InsertEffect(), value+"1")), []error{nil, errFailed}[i-1])
					}))
				}))
			})
		}, "a0", "b0", "c0", "a1", "b1", "c1")
	})

	withPgxPool(t, "decodes as the pool does", func(t *testing.T, s *service, pool *pgxinbox.Pool) {
		decode := func(ctx context.Context, mode pgx.QueryExecMode) string {
			rows, _ := pool.Query(ctx, `SELECT n, ARRAY[n] AS a, NULL::text AS b, ''::bytea AS c, '{"x": 1}'::jsonb AS d, '0/1'::pg_lsn AS e
FROM generate_series(1, 2) AS n`, mode)
			defer rows.Close()

			values, err := pgx.CollectRows(rows, pgx.RowToMap)

			return fmt.Sprintf("%#v %v %v %v", values, err, rows.CommandTag(), pool.QueryRow(ctx, "SELECT 1 WHERE false").Scan(new(int)))
		}

		for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
			var got string

			require.OK(t, s.handle(t, func(ctx context.Context) error {
				got = decode(ctx, mode)

				return nil
			}))
			require.Equal(t, "result", got, decode(t.Context(), mode))
		}
	})

	withPgxPool(t, "continues after caught errors", func(t *testing.T, s *service, pool *pgxinbox.Pool) {
		s.requireAtomic(t, func(ctx context.Context) error {
			var batch pgx.Batch

			batch.Queue(s.InsertEffect(), "half")
			batch.Queue(s.InsertEffect(), nil)

			if pool.SendBatch(ctx, &batch).Close() == nil || pool.QueryRow(ctx, s.InsertEffect()+" RETURNING 1", nil).Scan(new(int)) == nil {
				return errors.New("no violation")
			}

			return errorOf(pool.Exec(ctx, s.InsertEffect(), "after"))
		}, "after")
	})

	withPgxPool(t, "names what cannot join", func(t *testing.T, s *service, pool *pgxinbox.Pool) {
		for cause, mistake := range map[string]func(ctx context.Context) error{
			"WithConsumerTxOptions": func(ctx context.Context) error {
				return errorOf(pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.Serializable}))
			},
			"BeginQuery": func(ctx context.Context) error { return errorOf(pool.BeginTx(ctx, pgx.TxOptions{BeginQuery: "BEGIN"})) },
			"begun without": func(ctx context.Context) error {
				return pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, s.InsertEffect(), "outside")) })
			},
			"collect its rows first": func(ctx context.Context) error {
				rows, _ := pool.Query(ctx, abc)
				defer rows.Close()

				return errorOf(pool.CopyFrom(ctx, pgx.Identifier{s.Schema, "effects"}, []string{"event"}, rows))
			},
		} {
			require.ErrorNames(t, s.handle(t, mistake), cause)
		}

		s.RequireOnce(t)
	})
}
