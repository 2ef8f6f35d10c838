// Package migrators_test applies the files that inbox schema writes with goose and golang-migrate.
package migrators_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestSchemaFiles(t *testing.T) {
	t.Parallel()

	// The tools have a module of their own, which keeps their many dependencies out of the workspace.
	migrator := filepath.Join(t.TempDir(), "migrator")
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", migrator, ".")
	build.Dir, build.Env = filepath.Join("testdata", "migrator"), append(os.Environ(), "GOWORK=off")
	run(t, build)

	for tool, own := range map[string]struct{ extension, header string }{
		"goose":          {".sql", "-- +goose Up\n"},
		"golang-migrate": {".up.sql", ""},
	} {
		testdb.ForEach(t, testdb.All, "follow a service's migrations with "+tool, func(t *testing.T, db *testdb.DB) {
			dir, dsn := t.TempDir(), db.DSN
			opts := []inbox.Option{inbox.WithTable(db.Inbox())}
			args := []string{"schema", "--dialect", db.Engine.Dialect.String(), "--format", tool, "--dir", dir, "--table", db.Inbox()}

			if db.Engine.Dialect == inbox.Postgres {
				dsn += "&search_path=" + db.Schema
			}

			if db.Engine == testdb.PGX {
				args = append(args, "--partitioning", "24h", "--row-level-security")
				opts = append(opts, inbox.WithPartitioning(24*time.Hour), inbox.WithRowLevelSecurity())
			}

			ib, err := inbox.New(db.DB, db.Engine.Dialect, opts...)
			require.OK(t, err)

			apply := func() inbox.Migrations {
				run(t, exec.Command(migrator, tool, db.Engine.Dialect.String(), dsn, dir))

				m, err := ib.Migrations(t.Context())
				require.OK(t, err)

				return m
			}

			require.OK(t, os.WriteFile(filepath.Join(dir, "041_orders"+own.extension), []byte(own.header+"CREATE TABLE orders (id int);\n"), 0o600))

			stdout, _ := runInbox(t, args)
			first, later, _ := strings.Cut(stdout, "\n")
			require.Equal(t, "first file", filepath.Base(first), "042_"+db.Inbox()+"_v1"+own.extension)

			for path := range strings.Lines(later) { // leaves a folder that lacks the later versions
				require.OK(t, os.Remove(strings.TrimSpace(path)))
			}

			require.Equal(t, "version", apply().Applied, 1)

			stdout, _ = runInbox(t, args)
			require.Equal(t, "added files", stdout, later)

			m := apply()
			require.Equal(t, "migrations", m, inbox.Migrations{Applied: m.Known, Known: m.Known})
			require.OK(t, ib.Ready(t.Context()))

			_, stderr := runInbox(t, args)
			if strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, "nothing to do") {
				t.Errorf("with all files in place, it prints %q", stderr)
			}
		})
	}
}

func runInbox(t *testing.T, args []string) (stdout, stderr string) {
	t.Helper()

	var out, errs strings.Builder

	if code := cli.Run(t.Context(), args, func(string) string { return "" }, strings.NewReader(""), &out, &errs); code != 0 {
		t.Fatalf("%s: exit code %d\n%s", args, code, &errs)
	}

	return out.String(), errs.String()
}

func run(t *testing.T, c *exec.Cmd) {
	t.Helper()

	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", c, err, out)
	}
}
