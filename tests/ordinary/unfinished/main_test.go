// Package unfinished_test enumerates what a handler can do with its message, and compares every mode of the inbox with
// plain Watermill. The subscriber and the clock are fakes; tests/endurance/readme has the same handlers on real brokers.
package unfinished_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
)

func TestMain(m *testing.M) { leaks.Verify(m) }
