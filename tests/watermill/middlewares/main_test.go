// Package middlewares_test tests where each of Watermill's middlewares belongs: outside of the inbox, which means that
// it is added before it, or inside. It also shows what happens to an event if a middleware is in the wrong place; names
// of these tests begin with "danger:". Tests run a real router with the in-memory Pub/Sub and a database.
package middlewares_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
)

func TestMain(m *testing.M) { leaks.Verify(m) }
