//go:build release

package compatibility_test

import (
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/released"
)

func TestReleased_side_modules_compile_against_the_current_core(t *testing.T) {
	t.Parallel()

	forEachRevision(t, released.Frozen, func(t *testing.T, revision, tree string) {
		folders := sideModules(t, revision)
		typeCheck(t, tree, workspaceWith(t, tree, folders), folders)
	})
}

func TestSide_modules_import_only_frozen_internal_packages(t *testing.T) {
	t.Parallel()

	list := []string{"list", "-f", "{{range .Imports}}{{$.ImportPath}} {{.}}\n{{end}}"}

	for line := range strings.Lines(run(t, top, "go", append(list, packagePatterns(sideModules(t, "HEAD"))...)...)) {
		importer, imported, _ := strings.Cut(strings.TrimSpace(line), " ")
		if strings.HasPrefix(imported, root+"/internal/") && imported != root+"/internal/bridge" {
			t.Errorf("%s imports %s; use the public API or internal/bridge", importer, imported)
		}
	}
}
