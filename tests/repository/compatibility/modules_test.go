//go:build release

package compatibility_test

import (
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/released"
)

func TestReleasedSideModulesCompileAgainstTheCurrentCore(t *testing.T) {
	t.Parallel()

	tree, folders := checkOutLatest(t), sideModules(t, released.Latest)
	typeCheck(t, tree, workspaceWith(t, tree, folders), folders)
}

func TestSideModulesImportOnlyTheBridge(t *testing.T) {
	t.Parallel()

	list := []string{"list", "-f", "{{range .Imports}}{{$.ImportPath}} {{.}}\n{{end}}"}

	for line := range strings.Lines(run(t, top, "go", append(list, packagePatterns(sideModules(t, "HEAD"))...)...)) {
		importer, imported, _ := strings.Cut(strings.TrimSpace(line), " ")
		if strings.HasPrefix(imported, root+"/internal/") && !strings.HasPrefix(imported, root+"/internal/bridge") {
			t.Errorf("%s imports %s; use the public API or internal/bridge", importer, imported)
		}
	}
}
