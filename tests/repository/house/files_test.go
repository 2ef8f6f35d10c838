package house_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// Everybody who fetches the module downloads its history and its files. Large files here have been programs, which
// `go build` leaves in the folder of the command.
func TestNoLargeFiles(t *testing.T) {
	t.Parallel()

	const limit = 1 << 20

	top := filepath.Join("..", "..", "..")
	cmd := exec.CommandContext(t.Context(), "git", "ls-files", "-z")
	cmd.Dir = top

	names, err := cmd.Output()
	require.OK(t, err)

	for name := range strings.SplitSeq(strings.TrimSuffix(string(names), "\x00"), "\x00") {
		info, err := os.Lstat(filepath.Join(top, name))
		if err == nil && info.Size() > limit {
			t.Errorf("%s has %d bytes", name, info.Size())
		}
	}
}

// An internal package may differ in a release, on which `make test_released` runs this suite.
func TestOrdinaryServicesUseOnlyThePublicAPI(t *testing.T) {
	t.Parallel()

	imports, err := exec.CommandContext(t.Context(), "go", "list", "-f", "{{.Imports}} {{.TestImports}} {{.XTestImports}}", "../../ordinary/...").Output()
	require.OK(t, err)
	require.Equal(t, "imports of internal packages", strings.Count(string(imports), root+"/internal/"), 0)
}
