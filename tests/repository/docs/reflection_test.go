package docs_test

import (
	"regexp"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestTheDesignListsEachFileThatMayUseReflectionOrTheStack(t *testing.T) {
	t.Parallel()

	find := func(path, pattern string) (files []string) {
		for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(readPages(t, path)[0].source, -1) {
			files = append(files, string(match[1]))
		}

		return files
	}

	allowed := find(".golangci.yml", `path: \^(\S+)(?:\\\.go\$|/), text: .* is allowed`)
	require.Equal(t, "the linter has exceptions", len(allowed) > 0, true)
	require.Equal(t, "the listed files", find("docs/dev/design.md", "(?m)^\\| `((?:internal|brokers|pgxinbox)/\\S+?)(?:\\.go)?` "), allowed)
}
