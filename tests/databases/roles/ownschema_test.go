package roles_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestARoleThatOwnsOnlyItsSchema(t *testing.T) {
	t.Parallel()

	for _, revoked := range []string{"CREATE", "ALL"} {
		name := "without " + revoked + " on public "

		testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, name+"follows Migrate's error", func(t *testing.T, db *testdb.DB) {
			_, service := newSchemaOwner(t, db, revoked)

			ib, err := inbox.New(service.DB, inbox.Postgres)
			require.OK(t, err)

			table := advisedTable(t, service, `WithTable\("(\S+)"\)`, fmt.Sprint(ib.Migrate(t.Context())))

			ib, err = inbox.New(service.DB, inbox.Postgres, inbox.WithTable(table))
			require.OK(t, err)
			require.OK(t, ib.Migrate(t.Context()))
			require.OK(t, ib.Ready(t.Context()))

			service.EffectsTable(t)
			consume(t, service, service.New(t))
			service.RequireOnce(t, "charge", "mail")
		})

		testdb.ForEach(t, []testdb.Engine{testdb.PGX}, name+"follows the command's error", func(t *testing.T, db *testdb.DB) {
			admin, service := newSchemaOwner(t, db, revoked)

			code, output := runMigrate(t, service)
			require.Equal(t, "the exit code", code, 3)

			code, _ = runMigrate(t, service, "--table", advisedTable(t, service, `--table (\S+)`, output))
			require.Equal(t, "the exit code with the flag", code, 0)
			require.OK(t, service.NewUnmigrated(t).Ready(t.Context()))

			code, _ = runMigrate(t, admin)
			require.Equal(t, "the exit code of a role with more privileges", code, 0)
		})
	}

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "gets no such advice for a schema that it has named", func(t *testing.T, db *testdb.DB) {
		_, service := newSchemaOwner(t, db, "CREATE")

		_, output := runMigrate(t, service, "--table", "other.inbox")
		require.Equal(t, "the privilege is named", strings.Contains(output, "permission denied"), true)
		require.Equal(t, "search_path is named", strings.Contains(output, "search_path"), false)
	})
}

// newSchemaOwner creates a database in which PUBLIC lacks a privilege on the schema public. The service's role owns the
// only schema in its search path.
func newSchemaOwner(t *testing.T, db *testdb.DB, revoked string) (admin, service *testdb.DB) {
	t.Helper()

	role := db.Schema + "_owner"
	db.Exec(t, "CREATE ROLE "+role+" LOGIN")
	t.Cleanup(func() { db.Exec(t, "DROP ROLE "+role) })

	admin = db.OpenApart(t)
	admin.Exec(t, "REVOKE "+revoked+" ON SCHEMA public FROM PUBLIC")
	admin.Exec(t, "ALTER SCHEMA "+admin.Schema+" OWNER TO "+role)

	return admin, as(t, admin, role)
}

// advisedTable returns the table that the pattern finds in an error's text, with the name of the service's schema.
func advisedTable(t *testing.T, service *testdb.DB, pattern, text string) string {
	t.Helper()

	found := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if found == nil {
		t.Fatalf("%q does not match %s", text, pattern)
	}

	return strings.Replace(found[1], "schema", service.Schema, 1)
}

func runMigrate(t *testing.T, db *testdb.DB, flags ...string) (code int, output string) {
	t.Helper()

	var out strings.Builder

	args := append([]string{"migrate", "--dsn", db.DSN}, flags...)
	code = cli.Run(t.Context(), args, func(string) string { return "" }, strings.NewReader(""), &out, &out)

	return code, out.String()
}
