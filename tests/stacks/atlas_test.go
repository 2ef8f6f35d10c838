package stacks_test

import (
	"context"
	"strings"
	"testing"

	"ariga.io/atlas/sql/migrate"
	"ariga.io/atlas/sql/mysql"
	"ariga.io/atlas/sql/postgres"
	"ariga.io/atlas/sql/schema"
	"ariga.io/atlas/sql/sqlite"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var atlasDrivers = map[testdb.Engine]func(schema.ExecQuerier) (migrate.Driver, error){
	testdb.PQ: postgres.Open, testdb.MySQL: mysql.Open, testdb.SQLite: sqlite.Open,
}

// The test follows docs/operations.md with Atlas's library. An event arrives before and after the schema is applied.
func TestAtlasAppliesADeclaredSchema(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		exclude       []string
		wholeDatabase bool
		charges       int
	}{
		"and drops the records":               {charges: 2},
		"and keeps excluded tables":           {exclude: []string{"inbox", "inbox_*"}, charges: 1},
		"and keeps them in a whole database":  {exclude: []string{"*.inbox", "*.inbox_*"}, wholeDatabase: true, charges: 1},
		"and takes a plain name for a schema": {exclude: []string{"inbox", "inbox_*"}, wholeDatabase: true, charges: 2},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL, testdb.SQLite}, name, func(t *testing.T, db *testdb.DB) {
			own := testdb.Reopen(t, db.Engine, strings.Replace(db.DSN, ",ANSI_QUOTES", "", 1), db.Schema) // Atlas fails in that mode

			atlas, err := atlasDrivers[db.Engine](own.DB)
			require.OK(t, err)

			inspect := func() *schema.Schema {
				if test.wholeDatabase {
					realm, err := atlas.InspectRealm(t.Context(), &schema.InspectRealmOption{Schemas: []string{db.Schema}, Exclude: test.exclude})
					require.OK(t, err)

					return realm.Schemas[0]
				}

				found, err := atlas.InspectSchema(t.Context(), db.Schema, &schema.InspectOptions{Exclude: test.exclude})
				require.OK(t, err)

				return found
			}
			deploy := func() {
				s := fixture.New(t, db, fixture.Consumer("billing"))
				require.OK(t, s.Handle("order", func(ctx context.Context) error { return s.Write(ctx, "charge") }))
			}

			declared := inspect()

			deploy()

			changes, err := atlas.SchemaDiff(inspect(), declared)
			require.OK(t, err)
			require.OK(t, atlas.ApplyChanges(t.Context(), changes))

			deploy()
			require.Equal(t, "charges", db.Effects(t)["charge"], test.charges)
		})
	}
}
