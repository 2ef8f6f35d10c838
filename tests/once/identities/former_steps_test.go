package identities_test

import (
	"cmp"
	"context"
	"database/sql"
	"io"
	"strconv"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A placeholder is marked in the table of steps. At SERIALIZABLE, InnoDB locks the gaps around the rows that a transaction reads.
func TestFormerIdentityDoesNotBlockOnce(t *testing.T) {
	t.Parallel()

	const events = 6 // whether a step falls into a locked gap depends on the event's key

	serializable := inbox.WithTxOptions(&sql.TxOptions{Isolation: sql.LevelSerializable})
	succeed := func(context.Context) error { return nil }

	for name, recordFormer := range map[string]func(t *testing.T, db *testdb.DB, id string){
		"beside a placeholder": func(t *testing.T, db *testdb.DB, id string) {
			t.Helper()
			require.OK(t, newService(t, db, fixture.Consumer("invoicing"), wasBilling).Handle(id, succeed))
		},
		"beside an old record that has lost its message": func(t *testing.T, db *testdb.DB, id string) {
			t.Helper()
			require.OK(t, newService(t, db, fixture.Consumer("billing")).Handle(id, succeed))
			db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = NULL WHERE event_id = '"+id+"'")
		},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL}, name, func(t *testing.T, db *testdb.DB) {
			s := newService(t, db, fixture.Consumer("shipping"), wasBilling, serializable)

			var ids []string

			for i := range events {
				id, calls := "e"+strconv.Itoa(i), 0
				ids = append(ids, id)
				recordFormer(t, db, id)

				for _, result := range []error{io.EOF, nil, nil} { // a failure, a success and a duplicate
					require.ErrorIs(t, s.Handle(id, func(ctx context.Context) error {
						_, err := inbox.Once(ctx, "ship", func(context.Context) ([]byte, error) {
							calls++

							return nil, nil
						})

						return cmp.Or(err, s.Write(ctx, id), result)
					}), result)
				}

				require.Equal(t, "calls", calls, 1)
				s.Log.RequireWarnings(t)
			}

			db.RequireOnce(t, ids...)
		})
	}
}
