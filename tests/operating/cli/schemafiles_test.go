package cli_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestSchemaFiles(t *testing.T) {
	t.Parallel()

	// The tools have a module of their own, which keeps their many dependencies out of the workspace.
	migrator := filepath.Join(t.TempDir(), "migrator")
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", migrator, ".")
	build.Dir, build.Env = filepath.Join("testdata", "migrator"), append(os.Environ(), "GOWORK=off")
	run(t, build, done)

	for tool, own := range map[string]struct{ extension, header string }{
		"goose":          {".sql", "-- +goose Up\n"},
		"golang-migrate": {".up.sql", ""},
	} {
		testdb.ForEach(t, testdb.All, "follow a service's migrations with "+tool, func(t *testing.T, db *testdb.DB) {
			s, dir, dsn := &station{DB: db}, t.TempDir(), db.DSN
			opts := []inbox.Option{inbox.WithTable(db.Inbox())}
			args := []string{"schema", "--dialect", db.Engine.Dialect.String(), "--format", tool, "--dir", dir}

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
				run(t, exec.Command(migrator, tool, db.Engine.Dialect.String(), dsn, dir), done)

				m, err := ib.Migrations(t.Context())
				require.OK(t, err)

				return m
			}

			require.OK(t, os.WriteFile(filepath.Join(dir, "041_orders"+own.extension), []byte(own.header+"CREATE TABLE orders (id int);\n"), 0o600))

			stdout, _ := s.run(t, done, args...)
			first, later, _ := strings.Cut(stdout, "\n")
			require.Equal(t, "first file", filepath.Base(first), "042_"+db.Inbox()+"_v1"+own.extension)

			for path := range strings.Lines(later) { // as if an earlier release had written the files
				require.OK(t, os.Remove(strings.TrimSpace(path)))
			}

			require.Equal(t, "version", apply().Applied, 1)

			stdout, _ = s.run(t, done, args...)
			require.Equal(t, "added files", stdout, later)

			m := apply()
			require.Equal(t, "migrations", m, inbox.Migrations{Applied: m.Known, Known: m.Known})
			require.OK(t, ib.Ready(t.Context()))

			_, stderr := s.run(t, done, args...)
			requireLine(t, stderr, "nothing to do")
		})
	}
}

func TestSchemaFilesWithWrongFlags(t *testing.T) {
	t.Parallel()

	dir := filepath.Join(t.TempDir(), "migrations")

	for cause, args := range map[string][]string{
		"goose or golang-migrate": {"--format", "flyway", "--dir", dir},
		"--format":                {"--dir", dir},
		"--dir":                   {"--format", "goose"},
		"no row-level security":   {"--format", "goose", "--dir", dir, "--dialect", "sqlite", "--row-level-security"},
	} {
		_, stderr := run(t, exec.Command(binary, append([]string{"schema"}, args...)...), usage)
		requireLine(t, stderr, cause)
	}

	_, err := os.Stat(dir)
	require.ErrorIs(t, err, os.ErrNotExist)
}
