package joining_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	stduuid "uuid"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type address struct{ City string }

type scanned struct {
	tags    []string
	none    []int
	span    pgtype.Range[int32]
	json    map[string]int
	home    address
	noHome  *address
	ids     []uuid.UUID
	adapted address
	n       int
}

const scannedColumns = `ARRAY['a', 'b'], NULL::int[], int4range(1, 5), '{"a": 1}'::jsonb, '{"City": "Oslo"}'::json, NULL::jsonb,
	ARRAY['0198c5a1-7b3e-7c11-8000-000000000001'::uuid], '{"City": "Rome"}'::jsonb, 7`

func (s *scanned) targets() []any {
	types := pgtype.NewMap()

	return []any{&s.tags, &s.none, &s.span, &s.json, &s.home, &s.noHome, types.SQLScanner(&s.ids), types.SQLScanner(&s.adapted), &s.n}
}

// scanAll calls meanwhile between Next and Scan.
func scanAll(ctx context.Context, db *sql.DB, query string, meanwhile func(context.Context) error) (all []scanned, err error) {
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	for rows.Next() {
		var s scanned
		if err := errors.Join(meanwhile(ctx), rows.Scan(s.targets()...)); err != nil {
			return nil, err
		}

		all = append(all, s)
	}

	return all, rows.Err()
}

func TestPgxScansItsOwnTypes(t *testing.T) {
	t.Parallel()

	onlyPgx := []testdb.Engine{testdb.PGX}
	nothing := func(context.Context) error { return nil }

	inBothModes(t, onlyPgx, "as on the pool", func(t *testing.T, s *service) {
		for _, query := range []string{
			"SELECT " + scannedColumns + " FROM generate_series(1, 3)",
			"INSERT INTO " + s.Table("effects") + " (event) VALUES ('a') RETURNING " + scannedColumns,
		} {
			want, err := scanAll(t.Context(), s.DB.DB, query, nothing)
			require.OK(t, err)

			compare := func(ctx context.Context, meanwhile func(context.Context) error) error {
				got, err := scanAll(ctx, s.joined, query, meanwhile)
				if err == nil && !reflect.DeepEqual(got, want) {
					err = fmt.Errorf("got %v, want %v", got, want)
				}

				return err
			}

			require.OK(t, compare(t.Context(), nothing))
			require.OK(t, s.handle(t, func(ctx context.Context) error { return compare(ctx, nothing) }))
			require.OK(t, s.handle(t, func(ctx context.Context) error {
				_, _ = s.joined.ExecContext(ctx, "SELECT 1/0") // gives each statement a savepoint

				return compare(ctx, nothing)
			}))
			require.OK(t, s.handle(t, func(ctx context.Context) error {
				return compare(ctx, func(ctx context.Context) error { return s.Write(ctx, "buffers the rows") })
			}))
		}
	})

	on(t, onlyPgx, "in several goroutines of a handler", func(t *testing.T, s *service) {
		require.OK(t, s.handle(t, func(ctx context.Context) error {
			return running.Concurrently(200, func(i int) error {
				var got []int

				err := s.joined.QueryRowContext(ctx, "SELECT ARRAY[$1::int]", i).Scan(&got)
				if err == nil && got[0] != i {
					err = fmt.Errorf("goroutine %d got %v", i, got)
				}

				return err
			})
		}))
	})

	on(t, onlyPgx, "with a statement that is prepared on the pool", func(t *testing.T, s *service) {
		stmt, err := s.joined.PrepareContext(t.Context(), "SELECT "+scannedColumns)
		require.OK(t, err)

		defer stmt.Close()

		for range 5 {
			var got scanned

			require.OK(t, stmt.QueryRowContext(t.Context()).Scan(got.targets()...))
			require.Equal(t, "values", fmt.Sprint(got.tags, got.adapted, len(got.ids)), "[a b] {Rome} 1")
		}
	})

	on(t, onlyPgx, "and fails as on the pool", func(t *testing.T, s *service) {
		for query, dest := range map[string]any{
			`SELECT ARRAY['a']`:       new([]int),
			`SELECT '[1]'::jsonb`:     new(address),
			`SELECT NULL::jsonb`:      new(address),
			`SELECT '{"a":1}'::bytea`: new(map[string]int),
		} {
			want := s.DB.QueryRowContext(t.Context(), query).Scan(dest)
			got := s.joined.QueryRowContext(t.Context(), query).Scan(dest)
			require.Equal(t, query, fmt.Sprint(got), fmt.Sprint(want))
		}
	})
}

// database/sql fills a UUID, although it is an array.
func TestAColumnScansIntoGosUUID(t *testing.T) {
	t.Parallel()

	want := stduuid.MustParse("0198c5a1-7b3e-7c11-8000-000000000001")
	text := "'" + want.String() + "'"

	for kind, column := range map[string]string{
		"uuid":          text + "::uuid",
		"text":          text + "::text",
		"varchar":       text + "::varchar",
		"bytea":         "uuid_send(" + text + ")",
		"text in bytea": text + "::bytea",
	} {
		on(t, testdb.Postgres, "from "+kind, func(t *testing.T, s *service) {
			query := fmt.Sprintf("SELECT %s, %[1]s, %[1]s, NULLIF(%[1]s, %[1]s)", column)

			stmt, err := s.joined.PrepareContext(t.Context(), query) //nolint:sqlclosecheck // the closure below hides the defer from it
			require.OK(t, err)

			defer stmt.Close()

			scan := func(row *sql.Row) error {
				var (
					plain    stduuid.UUID
					pointer  *stduuid.UUID
					nullable sql.Null[stduuid.UUID]
					missing  = new(want)
				)

				if err := row.Scan(&plain, &pointer, &nullable, &missing); err != nil {
					return err
				}

				if plain != want || *pointer != want || nullable.V != want || missing != nil {
					return fmt.Errorf("got %v, %v, %v and %v", plain, pointer, nullable, missing)
				}

				return nil
			}

			scanBoth := func(ctx context.Context) error {
				return errors.Join(scan(s.joined.QueryRowContext(ctx, query)), scan(stmt.QueryRowContext(ctx)))
			}

			require.OK(t, scanBoth(t.Context()))
			require.OK(t, s.handle(t, scanBoth))
		})
	}

	on(t, []testdb.Engine{testdb.PGX}, "from JSON in a loop that writes", func(t *testing.T, s *service) {
		require.OK(t, s.handle(t, func(ctx context.Context) error {
			rows, err := s.joined.QueryContext(ctx, "SELECT to_jsonb("+text+"::text) FROM generate_series(1, 3)")
			if err != nil {
				return err
			}
			defer rows.Close()

			for rows.Next() {
				var got stduuid.UUID
				if err := errors.Join(rows.Scan(&got), s.WriteEffect(ctx, s.joined, "row")); err != nil || got != want {
					return fmt.Errorf("got %v: %w", got, err)
				}
			}

			return rows.Err()
		}))
	})

	withPgxPool(t, "through pgxinbox as on its pool", func(t *testing.T, s *service, pool *pgxinbox.Pool) {
		plain := openPgxPool(t, s.DSN)

		for _, kind := range []string{"uuid", "text", "varchar", "bytea"} {
			var onPlain, inHandler stduuid.UUID

			query := "SELECT " + text + "::" + kind
			plainErr := plain.QueryRow(t.Context(), query).Scan(&onPlain)

			var handlerErr error

			require.OK(t, s.handle(t, func(ctx context.Context) error {
				handlerErr = pool.QueryRow(ctx, query).Scan(&inHandler)

				return nil
			}))
			require.Equal(t, kind, fmt.Sprint(inHandler, handlerErr), fmt.Sprint(onPlain, plainErr))
		}
	})
}

// database/sql names a column's type in capitals and without its schema.
func TestPgxScansTypesThatShareAName(t *testing.T) {
	t.Parallel()

	type three struct{ A, B, C string }

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "as on the pool", func(t *testing.T, db *testdb.DB) {
		s, other := newService(t, db), testdb.Open(t, testdb.PGX)
		names := []string{db.Table("address"), db.Table("Line"), db.Table("Unique")}

		for _, name := range names {
			db.Exec(t, "CREATE TYPE "+name+" AS (a text, b text, c text)")
		}

		db.Exec(t, "CREATE TYPE "+other.Table("address")+" AS (city text, zip text)")

		scan := func(ctx context.Context, name string, meanwhile func()) error {
			var got three

			row := s.joined.QueryRowContext(ctx, "SELECT ROW('a', 'b', 'c')::"+name)
			meanwhile()

			err := row.Scan(&got)
			if err == nil && got != (three{"a", "b", "c"}) {
				err = fmt.Errorf("%s: got %v", name, got)
			}

			return err
		}

		require.OK(t, s.handle(t, func(ctx context.Context) error {
			err := inbox.Raw(ctx, func(driverConn any) error {
				conn := driverConn.(*stdlib.Conn).Conn()

				for _, name := range append(names, other.Table("address")) {
					loaded, err := conn.LoadType(ctx, name)
					if err != nil {
						return err
					}

					loaded.Name = strings.Trim(name[strings.Index(name, ".")+1:], `"`) // as LoadTypes names it
					conn.TypeMap().RegisterType(loaded)
				}

				return nil
			})

			for _, name := range names {
				err = errors.Join(err, scan(ctx, name, func() {}))
			}

			buffer := func() { err = errors.Join(err, s.Write(ctx, "between")) }
			require.OK(t, scan(ctx, names[2], buffer))
			require.ErrorNames(t, scan(ctx, names[0], buffer), "read all rows before the handler's next statement")

			return err
		}))
	})
}
