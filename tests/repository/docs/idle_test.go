package docs_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// Without an idle time, each instance keeps the connections of its largest burst.
func TestARaisedIdleLimitHasAnIdleTime(t *testing.T) {
	t.Parallel()

	raisedLimit := regexp.MustCompile(`\.SetMaxIdleConns\([1-9a-z].*\n(.*)`)

	for _, pattern := range []string{"README.md", "docs/*.md", "doc.go", "example*_test.go", "_examples/*/*.go"} {
		paths, err := filepath.Glob(filepath.Join(root, pattern))
		require.OK(t, err)

		for _, path := range paths {
			isTestOfAnExample := strings.HasPrefix(pattern, "_examples") && strings.HasSuffix(path, "_test.go")
			if isTestOfAnExample {
				continue
			}

			text, err := os.ReadFile(path)
			require.OK(t, err)

			for _, call := range raisedLimit.FindAllStringSubmatch(string(text), -1) {
				if nextLine := call[1]; !strings.Contains(nextLine, ".SetConnMaxIdleTime(time.Minute)") {
					t.Errorf("%s raises the idle limit without SetConnMaxIdleTime(time.Minute) on the next line", path)
				}
			}
		}
	}
}
