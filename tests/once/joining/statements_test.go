package joining_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestStatements(t *testing.T) {
	t.Parallel()

	everywhere(t, "plain, prepared, on a Conn and with sqlx's mapper", func(t *testing.T, s *service) {
		atStartUp, err := s.joined.PrepareContext(t.Context(), s.InsertEffect())
		require.OK(t, err)

		defer atStartUp.Close()

		mapped := sqlx.NewDb(s.joined, s.Engine.Dialect.String())
		mapped.MapperFunc(strings.ToUpper)

		s.requireAtomic(t, func(ctx context.Context) error {
			conn, err := s.joined.Conn(ctx)
			if err != nil {
				return err
			}
			defer conn.Close()

			late, err := s.joined.PrepareContext(ctx, s.InsertEffect()+" ")
			if err != nil {
				return err
			}
			defer late.Close()

			return errors.Join(
				s.joined.PingContext(ctx),
				s.Write(ctx, "plain"),
				s.WriteEffect(ctx, conn, "conn"),
				errorOf(atStartUp.ExecContext(ctx, "start-up")),
				errorOf(late.ExecContext(ctx, "late")),
				s.transact(ctx, func(tx *sql.Tx) error { return errorOf(tx.Stmt(atStartUp).Exec("in tx")) }), //nolint:sqlclosecheck // closed with tx
				errorOf(mapped.NamedExecContext(ctx, "INSERT INTO "+s.Table("effects")+" (event) VALUES (:NAME)", struct{ Name string }{"sqlx"})),
			)
		}, "plain", "conn", "start-up", "late", "in tx", "sqlx")

		require.OK(t, errorOf(atStartUp.ExecContext(t.Context(), "outside")))
		require.Equal(t, "effects outside a handler", s.Effects(t)["outside"], 1)
		s.requireWarnings(t, "", 0)
	})

	everywhere(t, "goroutines write while they iterate rows", func(t *testing.T, s *service) {
		s.requireAtomic(t, func(ctx context.Context) error {
			return running.Concurrently(3, func(i int) error {
				return s.eachRow(ctx, abc, func(value string) error { return s.Write(ctx, value+strconv.Itoa(i)) })
			})
		}, "a0", "b0", "c0", "a1", "b1", "c1", "a2", "b2", "c2")
	})

	everywhere(t, "forgotten rows and a cancel with open rows do no harm", func(t *testing.T, s *service) {
		s.requireAtomic(t, func(ctx context.Context) error {
			short, cancel := context.WithCancel(ctx)
			_ = s.joined.QueryRowContext(short, manyRows(3))

			cancel()

			return errors.Join(s.Write(ctx, "after"), s.joined.QueryRowContext(ctx, abc).Err())
		}, "after")
	})

	everywhere(t, "a caught unique violation leaves the transaction usable", func(t *testing.T, s *service) {
		s.Exec(t, "CREATE TABLE "+s.Table("customers")+" (id integer PRIMARY KEY)")

		duplicate := "INSERT INTO " + s.Table("customers") + " VALUES (1)"
		s.Exec(t, duplicate)

		calls := 0
		handler := func(ctx context.Context) error {
			calls++

			if err := s.Write(ctx, "before"); err != nil {
				return err
			}

			if errorOf(s.joined.ExecContext(ctx, duplicate)) == nil || s.joined.QueryRowContext(ctx, duplicate+" RETURNING id").Scan(new(int)) == nil {
				return errors.New("no violation")
			}

			return s.eachRow(ctx, abc, func(value string) error { return s.Write(ctx, value) })
		}
		s.requireAtomic(t, handler, "before", "a", "b", "c")

		calls = 0

		require.OK(t, s.handle(t, handler))
		require.Equal(t, "calls for a later event", calls, 1)
	})

	on(t, testdb.All, "a failed last statement may be ignored by a handler with outputs", func(t *testing.T, s *service) {
		outputs, err := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			err := s.Write(msg.Context(), "kept")
			_, _ = s.joined.ExecContext(msg.Context(), s.InsertEffect(), nil)

			return []*message.Message{newMessage(msg.Context())}, err
		})(newMessage(t.Context()))
		require.OK(t, err)
		require.OK(t, s.Write(outputs[0].Context(), "published"))
		s.RequireOnce(t, "kept", "published")
	})

	everywhere(t, "an ignored timeout of a running statement fails the attempt", func(t *testing.T, s *service) {
		slow := map[inbox.Dialect]string{
			inbox.Postgres: "SELECT pg_sleep(3)", inbox.MySQL: "SELECT sleep(3)", inbox.SQLite: "SELECT count(*) FROM (" + manyRows(10) + ")",
		}[s.Engine.Dialect]

		err := s.handle(t, func(ctx context.Context) error {
			_ = s.Write(ctx, "before")

			for s.read(ctx) == nil { // on a busy machine, the time may be over before the statement starts
				short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				_ = s.joined.QueryRowContext(short, slow).Scan(new(string))

				cancel()
			}

			_ = s.Write(ctx, "after")

			return nil
		})
		require.ErrorNames(t, err, "interrupted by its context")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		s.RequireOnce(t)
	})

	on(t, testdb.ExceptPgdriver(testdb.PQ), "COPY", func(t *testing.T, s *service) {
		s.requireAtomic(t, func(ctx context.Context) error {
			return s.transact(ctx, func(tx *sql.Tx) error {
				copying, err := tx.Prepare("COPY " + s.Table("effects") + " (event) FROM STDIN")
				if err != nil {
					return err
				}
				defer copying.Close()

				return errors.Join(errorOf(copying.Exec("a")), errorOf(copying.Exec("b")), errorOf(copying.Exec()))
			})
		}, "a", "b")
	})

	on(t, []testdb.Engine{testdb.PGX, testdb.SQLite}, "arguments that only the real driver knows", func(t *testing.T, s *service) {
		s.requireAtomic(t, func(ctx context.Context) error {
			insert := "INSERT INTO " + s.Table("effects") + " (event) "
			if s.Engine == testdb.PGX {
				return errorOf(s.joined.ExecContext(ctx, insert+"SELECT unnest($1::text[])", []string{"a", "b"}))
			}

			return errorOf(s.joined.ExecContext(ctx, insert+"VALUES (:x), (:y)", sql.Named("y", "b"), sql.Named("x", "a")))
		}, "a", "b")
	})
}

func errorOf[T any](_ T, err error) error { return err }

// manyRows returns a query with 10^digits rows of a kilobyte.
func manyRows(digits int) string {
	tables := make([]string, digits)
	for i := range tables {
		tables[i] = fmt.Sprintf("(SELECT 1 AS n%s) AS t%d", strings.Repeat(" UNION ALL SELECT 1", 9), i)
	}

	return "SELECT '" + strings.Repeat("x", 1000) + "' FROM " + strings.Join(tables, ", ")
}

func TestResults(t *testing.T) {
	t.Parallel()

	everywhere(t, "values, column types and result sets equal the pool's", func(t *testing.T, s *service) {
		blob, query := "blob", "SELECT * FROM "+s.Table("typed")
		if s.Engine.Dialect == inbox.Postgres {
			blob = "bytea"
		}

		if (s.Engine == testdb.PQ && !s.Engine.IsPgdriver()) || s.Engine == testdb.MySQL {
			query += "; " + abc
		}

		s.Exec(t, "CREATE TABLE "+s.Table("typed")+" (a bigint NOT NULL, b varchar(7), c decimal(9, 2), d "+blob+", e date, f boolean, g float)")
		s.Exec(t, "INSERT INTO "+s.Table("typed")+" VALUES (1, 'é', 9.95, 'xy', '2026-01-02', true, 0.1), "+
			"(2, '', 0, '', NULL, false, 0), (3, NULL, NULL, NULL, NULL, NULL, NULL)")

		streamed := func(context.Context) error { return nil }
		want, err := describe(t.Context(), s.DB.DB, query, streamed)
		require.OK(t, err)

		got, err := describe(t.Context(), s.joined, query, streamed)
		require.OK(t, err)
		require.Equal(t, "result outside a handler", got, want)

		for name, meanwhile := range map[string]func(context.Context) error{"streamed": streamed, "buffered": s.read} {
			require.OK(t, s.handle(t, func(ctx context.Context) (err error) {
				got, err = describe(ctx, s.joined, query, meanwhile)

				return err
			}))
			require.Equal(t, name+" result", got, want)
		}
	})

	on(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "an error in a buffered row reaches the reader", func(t *testing.T, s *service) {
		require.ErrorNames(t, s.handle(t, func(ctx context.Context) error {
			return s.eachRow(ctx, "SELECT 1 / (3 - n) FROM generate_series(1, 5) AS n", func(string) error { return s.read(ctx) })
		}), "division by zero")
	})
}

// describe prints everything that a result tells, and calls meanwhile after each row.
func describe(ctx context.Context, db *sql.DB, query string, meanwhile func(context.Context) error) (text string, err error) {
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		return "", err
	}
	defer rows.Close()

	for more := true; more; more = rows.NextResultSet() {
		columns, err := rows.ColumnTypes()
		if err != nil {
			return "", err
		}

		for _, c := range columns {
			text += fmt.Sprintln(c.Name(), c.DatabaseTypeName(), c.ScanType(), fmt.Sprint(c.Length()), fmt.Sprint(c.DecimalSize()), fmt.Sprint(c.Nullable()))
		}

		for rows.Next() {
			if err := meanwhile(ctx); err != nil {
				return "", err
			}

			values, err := sqlx.SliceScan(rows)
			if err != nil {
				return "", err
			}

			text += fmt.Sprintf("%#v\n", values)
		}
	}

	return text, rows.Err()
}

//nolint:paralleltest // it measures the heap of the process
func TestLargeResultsStream(t *testing.T) {
	heap := func() int64 {
		var stats runtime.MemStats

		runtime.GC()
		runtime.ReadMemStats(&stats)

		return int64(stats.HeapAlloc)
	}

	for _, engine := range testdb.Included(t, testdb.All...) {
		s := newService(t, testdb.Open(t, engine))
		before, rows := heap(), 0

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			return s.eachRow(ctx, manyRows(4), func(string) error {
				if rows++; rows == 5000 && heap()-before > 3<<20 {
					return errors.New(engine.Name + " keeps the result in memory")
				}

				return nil
			})
		}))
		require.Equal(t, "rows", rows, 10_000)
	}
}
