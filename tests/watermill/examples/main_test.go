// Package inbox_test runs the root package's examples that handle messages. The other files of this folder are symbolic links
// to them, and this file adds the SQLite driver, which the root module does not require.
package inbox_test

import (
	"testing"

	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
)

func TestMain(m *testing.M) { leaks.Verify(m) }
