// Package batching_test tests messages that share a transaction (inbox.WithBatching): what happens to each of them, and
// to the others when one of them fails.
package batching_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
)

func TestMain(m *testing.M) {
	leaks.Verify(m)
}
