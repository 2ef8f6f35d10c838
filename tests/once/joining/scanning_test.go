package joining_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type scanned struct {
	tags []string
	none []int
	span pgtype.Range[int32]
	json map[string]int
	n    int
}

const scannedColumns = `ARRAY['a', 'b'], NULL::int[], int4range(1, 5), '{"a": 1}'::jsonb, 7`

func scanAll(ctx context.Context, db *sql.DB, query string) (all []scanned, err error) {
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	for rows.Next() {
		var s scanned
		if err := rows.Scan(&s.tags, &s.none, &s.span, &s.json, &s.n); err != nil {
			return nil, err
		}

		all = append(all, s)
	}

	return all, rows.Err()
}

func TestPgxScansItsOwnTypes(t *testing.T) {
	t.Parallel()

	inBothModes(t, []testdb.Engine{testdb.PGX}, "as on the pool", func(t *testing.T, s *service) {
		for _, query := range []string{
			"SELECT " + scannedColumns + " FROM generate_series(1, 3)",
			"INSERT INTO " + s.Table("effects") + " (event) VALUES ('a') RETURNING " + scannedColumns,
		} {
			want, err := scanAll(t.Context(), s.DB.DB, query)
			require.OK(t, err)

			compare := func(ctx context.Context) error {
				got, err := scanAll(ctx, s.joined, query)
				if err == nil && !reflect.DeepEqual(got, want) {
					err = fmt.Errorf("got %v, want %v", got, want)
				}

				return err
			}

			require.OK(t, compare(t.Context()))
			require.OK(t, s.handle(t, compare))
			require.OK(t, s.handle(t, func(ctx context.Context) error {
				_, _ = s.joined.ExecContext(ctx, "SELECT 1/0") // gives each statement a savepoint

				return compare(ctx)
			}))
		}
	})

	on(t, []testdb.Engine{testdb.PGX}, "unless another statement has buffered the row", func(t *testing.T, s *service) {
		require.ErrorNames(t, s.handle(t, func(ctx context.Context) error {
			row := s.joined.QueryRowContext(ctx, "SELECT ARRAY['a']")

			return errors.Join(s.Write(ctx, "between"), row.Scan(new([]string)))
		}), "read all rows before the handler's next statement")
	})
}
