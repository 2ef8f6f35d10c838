//go:build release

package compatibility_test

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

var coreVersion = regexp.MustCompile(regexp.QuoteMeta(root) + ` (v\S+)`)

// A copied example gets the versions in its go.mod. If the example needs newer API, run `make pin EXAMPLES=_examples/NAME`.
func TestExamplesCompileAgainstTheirPins(t *testing.T) {
	t.Parallel()

	examples := make(map[string][]string) // by revision

	for name := range strings.FieldsSeq(run(t, top, "git", "ls-files", "_examples/*/go.mod")) {
		text, err := os.ReadFile(filepath.Join(top, name))
		require.OK(t, err)

		revision := string(coreVersion.FindSubmatch(text)[1])
		if commit, err := module.PseudoVersionRev(revision); err == nil {
			revision = commit
		}

		examples[revision] = append(examples[revision], filepath.Dir(name))
	}

	forEachRevision(t, slices.Collect(maps.Keys(examples)), func(t *testing.T, revision, tree string) {
		typeCheck(t, top, workspaceWith(t, tree, append(sideModules(t, revision), ".")), examples[revision])
	})
}
