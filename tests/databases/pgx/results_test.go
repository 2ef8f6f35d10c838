package pgx_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestTheResultsOfABatchAreReadInTurn(t *testing.T) {
	t.Parallel()

	for name, p := range places {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := p.run(t, func(t *testing.T, c caller) {
				results := c.send(c.insertion("written"), "SELECT generate_series(1, 3)", "SELECT event FROM "+c.effects.Sanitize(),
					"SELECT 1 WHERE false", "SELECT generate_series(4, 5)", "SELECT generate_series(6, 7)")
				defer release(results)

				tag, err := results.Exec()
				require.OK(t, err)
				require.Equal(t, "tag of Exec", tag.String(), "INSERT 0 1")

				rows, err := results.Query()
				require.OK(t, err)

				numbers, err := pgx.CollectRows(rows, pgx.RowTo[int])
				require.OK(t, err)
				require.Equal(t, "rows", numbers, []int{1, 2, 3})
				require.Equal(t, "tag of the rows", rows.CommandTag().String(), "SELECT 3")

				var effect string

				require.OK(t, results.QueryRow().Scan(&effect))
				require.Equal(t, "the batch's own write", effect, "written")
				require.ErrorIs(t, results.QueryRow().Scan(new(int)), pgx.ErrNoRows)

				tag, err = results.Exec()
				require.OK(t, err)
				require.Equal(t, "tag of a query that Exec has read", tag.String(), "SELECT 2")

				var first int

				require.OK(t, results.QueryRow().Scan(&first))
				require.Equal(t, "first of two rows", first, 6)
				require.Equal(t, "transaction", results.Tx(), nil)
				require.OK(t, results.Close())
			})

			if p.joins {
				s.RequireOnce(t)
			} else {
				s.RequireOnce(t, "written")
			}
		})
	}
}

func TestABatchHasNoResultAfterItsLastOrAfterClose(t *testing.T) {
	t.Parallel()

	requireNoResult := func(t *testing.T, results pgx.BatchResults) {
		t.Helper()

		_, err := results.Exec()
		require.ErrorNames(t, err, "batch")

		rows, err := results.Query()
		require.ErrorNames(t, err, "batch")
		require.Equal(t, "a row", rows.Next(), false)
		require.ErrorNames(t, rows.Err(), "batch")
		require.ErrorNames(t, results.QueryRow().Scan(new(int)), "batch")
	}

	inEachPlace(t, func(t *testing.T, c caller) {
		read := c.send("SELECT 1")
		defer release(read)

		require.OK(t, read.QueryRow().Scan(new(int)))
		requireNoResult(t, read)
		require.OK(t, read.Close())

		unread := c.send("SELECT 1")
		require.OK(t, unread.Close())
		requireNoResult(t, unread)
		require.OK(t, unread.Close())
	})
}

func TestAFailedStatementFailsTheRestOfItsBatch(t *testing.T) {
	t.Parallel()

	inEachPlace(t, func(t *testing.T, c caller) {
		results := c.send("SELECT 1", "SELECT 1 / n FROM generate_series(0, 0) AS n", "SELECT 3", "SELECT 4")
		defer release(results)

		require.OK(t, results.QueryRow().Scan(new(int)))

		_, err := results.Exec()
		requireDivisionByZero(t, err)

		rows, err := results.Query()
		requireDivisionByZero(t, err)
		requireDivisionByZero(t, rows.Err())
		requireDivisionByZero(t, results.QueryRow().Scan(new(int)))
		requireDivisionByZero(t, results.Close())
		requireDivisionByZero(t, results.Close())
	})
}

func TestCloseCallsTheCallbacksOfUnreadResultsUntilOneFails(t *testing.T) {
	t.Parallel()

	inEachPlace(t, func(t *testing.T, c caller) {
		var (
			batch  pgx.Batch
			called []string
		)

		queue := func(name string, outcome error) {
			batch.Queue("SELECT 1").Exec(func(pgconn.CommandTag) error {
				called = append(called, name)

				return outcome
			})
		}

		queue("read", nil)
		queue("unread", nil)
		queue("failing", errIncomplete)
		queue("later", nil)

		results := c.SendBatch(c.ctx, &batch)
		defer release(results)

		require.OK(t, results.QueryRow().Scan(new(int)))
		require.ErrorIs(t, results.Close(), errIncomplete)
		require.ErrorIs(t, results.Close(), errIncomplete)
		require.Equal(t, "callbacks", called, []string{"unread", "failing"})
	})
}

func TestCloseReturnsTheErrorOfAFailedScanAsPgxDoes(t *testing.T) {
	t.Parallel()

	for mode, isReturned := range map[pgx.QueryExecMode]bool{
		pgx.QueryExecModeCacheStatement: true, pgx.QueryExecModeCacheDescribe: true, pgx.QueryExecModeDescribeExec: true,
		pgx.QueryExecModeExec: false, pgx.QueryExecModeSimpleProtocol: false,
	} {
		check := func(ctx context.Context, t *testing.T, db sender) {
			var (
				batch    pgx.Batch
				isCalled bool
			)

			batch.Queue("SELECT 1 WHERE false")
			batch.Queue("SELECT 'no number'::text")
			batch.Queue("SELECT 1").Exec(func(pgconn.CommandTag) error {
				isCalled = true

				return nil
			})

			results := db.SendBatch(ctx, &batch)
			defer release(results)

			require.ErrorIs(t, results.QueryRow().Scan(new(int)), pgx.ErrNoRows)

			err := results.QueryRow().Scan(new(int))
			require.ErrorNames(t, err, "scan")

			if !isReturned {
				err = nil
			}

			require.Equal(t, "the error of Close", fmt.Sprint(results.Close()), fmt.Sprint(err))
			require.Equal(t, "the later callback is called", isCalled, !isReturned)
		}

		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()

			s := newConfiguredService(t, func(config *pgxpool.Config) { config.ConnConfig.DefaultQueryExecMode = mode })
			pool := pgxinbox.NewPool(s.Inbox, s.pool)

			check(t.Context(), t, s.pool)
			require.OK(t, s.Handle("e1", func(ctx context.Context) error {
				check(ctx, t, pool)

				return nil
			}))
		})
	}
}

func TestValuesDecodesEachColumn(t *testing.T) {
	t.Parallel()

	// pgx has no codec for pg_lsn.
	const query = `SELECT n, '', NULL::int, '{"a": true}'::jsonb, '0/1'::pg_lsn FROM generate_series(1, 2) AS n`

	valuesOf := func(row pgx.CollectableRow) ([]any, error) { return row.Values() }
	want := [][]any{
		{int32(1), "", nil, map[string]any{"a": true}, "0/1"},
		{int32(2), "", nil, map[string]any{"a": true}, "0/1"},
	}

	inEachPlace(t, func(t *testing.T, c caller) {
		rows, _ := c.Query(c.ctx, query)
		got, err := pgx.CollectRows(rows, valuesOf)
		require.OK(t, err)
		require.Equal(t, "values", got, want)

		rows, _ = c.Query(c.ctx, "SELECT '0/1'::pg_lsn AS position", pgx.QueryResultFormats{pgx.BinaryFormatCode})
		named, err := pgx.CollectOneRow(rows, pgx.RowToMap)
		require.OK(t, err)
		require.Equal(t, "an unknown type in binary", named, map[string]any{"position": []byte{0, 0, 0, 0, 0, 0, 0, 1}})

		results := c.send(query)
		defer release(results)

		rows, _ = results.Query()
		got, err = pgx.CollectRows(rows, valuesOf)
		require.OK(t, err)
		require.Equal(t, "values in a batch", got, want)
		require.OK(t, results.Close())
	})
}

func TestEachRowMayHaveOtherDestinations(t *testing.T) {
	t.Parallel()

	inEachPlace(t, func(t *testing.T, c caller) {
		rows, err := c.Query(c.ctx, "SELECT n FROM generate_series(1, 4) AS n")
		require.OK(t, err)

		defer rows.Close()

		var (
			number int
			text   string
		)

		for _, dest := range []any{&number, nil, &text} {
			require.Equal(t, "a row", rows.Next(), true)
			require.OK(t, rows.Scan(dest))
		}

		require.Equal(t, "the first row", number, 1)
		require.Equal(t, "the third row", text, "3")
		require.Equal(t, "a row", rows.Next(), true)
		require.ErrorNames(t, rows.Scan(new([]bool)), "can't scan into dest[0] (col: n)")
	})
}

func TestRowsHaveNoValuesUnlessNextHasFoundARow(t *testing.T) {
	t.Parallel()

	moves := map[string]func(rows pgx.Rows){
		"before the first row": func(pgx.Rows) {},
		"after the last row":   func(rows pgx.Rows) { rows.Next(); rows.Next() },
		"after Close":          func(rows pgx.Rows) { rows.Next(); rows.Close() },
	}

	inEachPlace(t, func(t *testing.T, c caller) {
		for when, move := range moves {
			rows, err := c.Query(c.ctx, "SELECT 1")
			require.OK(t, err)
			move(rows)

			if raw := rows.RawValues(); len(raw) > 0 {
				t.Errorf("RawValues %s: got %q", when, raw)
			}

			if values, err := rows.Values(); values != nil || err == nil {
				t.Errorf("Values %s: got %v and the error %v", when, values, err)
			}

			if rows.Scan(new(int)) == nil {
				t.Errorf("Scan %s: no error", when)
			}

			rows.Close()
		}
	})
}

func TestAValueThatCannotBeDecodedClosesItsRows(t *testing.T) {
	t.Parallel()

	inEachPlace(t, func(t *testing.T, c caller) {
		rows, err := c.Query(c.ctx, "SELECT n, '1e999'::json FROM generate_series(1, 2) AS n") // too large for a float64
		require.OK(t, err)

		defer rows.Close()

		require.Equal(t, "a row", rows.Next(), true)

		values, err := rows.Values()
		require.ErrorNames(t, err, "1e999")
		require.Equal(t, "values", values, nil)
		require.Equal(t, "connections in use", c.plain.Stat().AcquiredConns(), 0)
		require.Equal(t, "a further row", rows.Next(), false)
		require.ErrorIs(t, rows.Err(), err)
	})
}

func TestABatchBeginsATransactionOnlyOutsideAHandlersTransaction(t *testing.T) {
	t.Parallel()

	for name, p := range places {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := p.run(t, func(t *testing.T, c caller) {
				var batch pgx.Batch

				batch.BeginTx(pgx.TxOptions{})
				batch.Queue(c.insertion("in the batch"))

				results := c.SendBatch(c.ctx, &batch)
				if p.joins {
					require.ErrorNames(t, results.Close(), "BeginTx")
					require.ErrorIs(t, results.Tx().Rollback(c.ctx), pgx.ErrTxClosed)

					return
				}

				require.OK(t, errors.Join(results.Close(), c.insert(c.ctx, results.Tx(), "later"), results.Tx().Commit(c.ctx)))
			})

			if p.joins {
				s.RequireOnce(t)
			} else {
				s.RequireOnce(t, "in the batch", "later")
			}
		})
	}
}

func TestAHandlerSendsABatchInATransactionOfItsOwn(t *testing.T) {
	t.Parallel()

	s := places["in a handler with WithoutTx"].run(t, func(t *testing.T, c caller) {
		require.OK(t, pgx.BeginFunc(c.ctx, c.sender, func(tx pgx.Tx) error {
			c.sender = tx

			return c.send(c.insertion("kept")).Close()
		}))
	})
	s.RequireOnce(t, "kept")
}

func TestRowsHaveTheTypesThatDecodeTheirRawValues(t *testing.T) {
	t.Parallel()

	inEachPlace(t, func(t *testing.T, c caller) {
		rows, _ := c.Query(c.ctx, "SELECT 7")

		number, err := pgx.CollectOneRow(rows, func(row pgx.CollectableRow) (n int, err error) {
			err = pgx.ScanRow(rows.TypeMap(), row.FieldDescriptions(), row.RawValues(), &n)

			return n, err
		})
		require.OK(t, err)
		require.Equal(t, "number", number, 7)
	})
}

func TestLargeObjectsWorkOnlyOutsideTheEventsTransaction(t *testing.T) {
	t.Parallel()

	for name, p := range places {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			p.run(t, func(t *testing.T, c caller) {
				tx, err := c.Begin(c.ctx)
				require.OK(t, err)

				defer func() { require.OK(t, tx.Rollback(c.ctx)) }()

				objects := tx.LargeObjects()

				_, err = objects.Create(c.ctx, 0)
				if p.joins {
					require.ErrorIs(t, err, pgx.ErrTxClosed)
				} else {
					require.OK(t, err)
				}
			})
		})
	}
}
