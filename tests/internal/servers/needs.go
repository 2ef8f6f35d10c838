package servers

import (
	"os"
	"testing"
)

// Keys of the test attributes from which cmd/report counts the tests of each server.
const (
	UsedAttr    = "server"
	OmittedAttr = "omitted"
)

// Included reports whether this run includes the tests that need all of the named servers. Call it before creating such a test.
//
// A run with -short (make test) omits the servers that the environment does not name. Every other run includes all servers, so
// [Addr] fails the test if a server is missing.
func Included(t testing.TB, names ...string) bool {
	t.Helper()

	for _, name := range names {
		if Omitted(name) {
			t.Attr(OmittedAttr, name)

			return false
		}
	}

	return true
}

// Omitted reports whether this run leaves out the named server, see [Included].
func Omitted(name string) bool { return testing.Short() && os.Getenv(Variable(name)) == "" }

// Addr returns the address of the named shared server, and fails the test if the environment has none.
func Addr(t testing.TB, name string) string {
	t.Helper()

	if Omitted(name) {
		t.Fatalf("this run with -short has no %s: create the test only if servers.Included or testdb.Included allows it", name)
	}

	addr, err := FromEnv(name)
	if err != nil {
		t.Fatal(err)
	}

	t.Attr(UsedAttr, name)

	return addr
}
