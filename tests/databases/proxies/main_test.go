// Package proxies_test tests the inbox when PostgreSQL is used in less common ways: through PgBouncer in transaction
// mode, at stricter isolation levels, and when the server is restarted or killed during commits. Tests call the
// middleware directly.
package proxies_test

import (
	"context"
	"os"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/servers/private"
)

func TestMain(m *testing.M) {
	if private.CanStart {
		if err := servers.Ensure(context.Background(), os.Stderr, "pgbouncer"); err != nil {
			panic(err)
		}
	}

	leaks.Verify(m)
}
