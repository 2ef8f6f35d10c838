// Package conformance_test tests what users can rely on, on every engine and driver. It only uses the exported API.
// Tests call the middleware directly, or run a router with Watermill's in-memory Pub/Sub if the router matters.
package conformance_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	testdb.RepeatWithoutTxLock() // many services have no such setting
	leaks.Verify(m)
}
