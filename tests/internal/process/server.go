package process

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// StartServer is [servers.StartPrivate] for the kind of server with this name.
func StartServer(t testing.TB, name string) servers.Server {
	t.Helper()

	server, err := servers.New(name, t.TempDir())
	require.OK(t, err)

	return servers.StartPrivate(t, server)
}
