package inbox_test

import (
	"flag"
	"strings"
	"testing"
)

// examplesWithDatabase matches the examples in example_messages_test.go.
const examplesWithDatabase = `^Example(Inbox_(Middleware|DB|Publisher|AddHandler|Subscriber|Requeue)|Once|Batch)$`

// TestMain leaves the examples that need SQLite to tests/watermill/examples, which links to their files and imports the driver.
// They must be in this folder to appear on pkg.go.dev. But this module cannot require the driver, even for tests:
// `go get` would upgrade an application's own driver, and `go mod tidy` would download it for every user.
func TestMain(m *testing.M) {
	flag.Parse()

	skip := flag.Lookup("test.skip").Value
	check(skip.Set(strings.TrimPrefix(skip.String()+"|"+examplesWithDatabase, "|")))

	m.Run()
}
