package running

import (
	"os"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// Slow reports whether the run includes tests that need many seconds, which a run with -short (make test) omits. Call it before
// creating such a test.
func Slow(t testing.TB) bool {
	t.Helper()

	if testing.Short() {
		t.Attr(servers.OmittedAttr, "slow")
	}

	return !testing.Short()
}

// All reports whether to test every combination, which takes hours: see .ci/run scenarios:exhaustive. Otherwise tests choose some of
// them, always the same, so that each part of a combination is tested at least once.
func All() bool { return os.Getenv("INBOX_TEST_ALL") != "" }

// SamplesEngines reports whether a test may omit some of its engines. Otherwise every test must run on each engine that it supports.
func SamplesEngines() bool { return testing.Short() || os.Getenv("INBOX_TEST_SAMPLE") != "" }

// Some returns the first of these, or all of them if All is true.
func Some[T any](these ...T) []T {
	if All() {
		return these
	}

	return these[:1:1]
}
