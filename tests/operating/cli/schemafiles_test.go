package cli_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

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
