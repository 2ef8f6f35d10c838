// Package unfinished_test enumerates what a handler can do with its message, and compares every mode of the inbox with
// plain Watermill. The subscriber and the clock are fakes; tests/endurance/readme has the same handlers on real brokers.
package unfinished_test

import (
	"testing"
	"testing/synctest"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

// runInBubble runs a parallel subtest on the fake clock of package synctest.
func runInBubble(t *testing.T, name string, test func(t *testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, test)
	})
}
