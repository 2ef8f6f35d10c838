// Package retries_test tests the inbox's own retries with real brokers: outputs that a broker rejects, and the broker's data in
// the context of a retry.
package retries_test

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
)

func TestMain(m *testing.M) { leaks.Verify(m, leaks.OfBrokerClients()...) }

var quickly = inbox.WithBackoff(time.Millisecond, 5*time.Millisecond)
