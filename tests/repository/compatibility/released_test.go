//go:build release

// Package compatibility_test compares the checkout with the released commits. It needs the full git history.
package compatibility_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"

	"github.com/watermill-inbox/inbox/tests/internal/released"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

const (
	root = "github.com/watermill-inbox/inbox"
	top  = "../../.."
)

// comparedRevisions returns the releases whose users' programs must keep working. The last release has the API and the names of
// the earlier releases, so only a run with INBOX_TEST_ALL compares them all.
func comparedRevisions() []string {
	if running.All() {
		return append([]string{"ba85ce9", "035669b"}, released.Frozen...)
	}

	return []string{released.Latest}
}

// forEachRevision runs fn in parallel subtests, each with a folder that has the files of one revision.
func forEachRevision(t *testing.T, revisions []string, fn func(t *testing.T, revision, tree string)) {
	t.Helper()

	for _, revision := range revisions {
		t.Run(revision, func(t *testing.T) {
			t.Parallel()

			tree, archive := t.TempDir(), filepath.Join(t.TempDir(), "tree.tar")
			run(t, top, "git", "archive", "--output", archive, revision)
			run(t, tree, "tar", "-xf", archive)
			fn(t, revision, tree)
		})
	}
}

// sideModules returns the folders of the modules that a revision publishes besides the core.
func sideModules(t *testing.T, revision string) (folders []string) {
	t.Helper()

	for name := range strings.FieldsSeq(run(t, top, "git", "ls-tree", "-r", "--name-only", revision)) {
		folder, isModule := strings.CutSuffix(name, "/go.mod")
		if isModule && !strings.HasPrefix(name, "tests/") && !strings.HasPrefix(name, "_examples/") && folder != "archive/s3test" {
			folders = append(folders, folder)
		}
	}

	return folders
}

// workspaceWith writes a go.work in which the given modules come from an old tree, and all other modules from the
// checkout. The old modules get the current go.mod files, so that their dependencies are already compiled.
func workspaceWith(t *testing.T, tree string, folders []string) (name string) {
	t.Helper()

	old := make(map[string]bool)

	for _, folder := range folders {
		old[folder] = true
		run(t, filepath.Join(top, folder), "cp", "go.mod", "go.sum", filepath.Join(tree, folder))
	}

	text, err := os.ReadFile(filepath.Join(top, "go.work"))
	require.OK(t, err)
	current, err := modfile.ParseWork("go.work", text, nil)
	require.OK(t, err)

	workspace := "go " + current.Go.Version + "\n"

	for _, use := range current.Use {
		base := top
		if old[filepath.Clean(use.Path)] {
			base = tree
		}

		dir, err := filepath.Abs(filepath.Join(base, use.Path))
		require.OK(t, err)

		workspace += "use " + modfile.AutoQuote(dir) + "\n"
	}

	name = filepath.Join(tree, "go.work")
	require.OK(t, os.WriteFile(name, []byte(workspace), 0o600))

	return name
}

// packagePatterns returns patterns for all packages of the modules in the folders.
func packagePatterns(folders []string) (patterns []string) {
	for _, folder := range folders {
		patterns = append(patterns, "./"+folder+"/...")
	}

	return patterns
}

func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()

	var stderr strings.Builder

	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr

	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}

	return string(output)
}
