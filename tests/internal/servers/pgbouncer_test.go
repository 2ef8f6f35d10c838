//go:build linux && !sharedservers

package servers_test

import (
	"io"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestPgBouncer(t *testing.T) {
	t.Parallel()
	if err := servers.Ensure(t.Context(), io.Discard, "pgbouncer"); err != nil {
		t.Fatal(err)
	}
	s, beside := servers.NewPgBouncer(t.TempDir(), shared(t, "postgres")), servers.NewPgBouncer(t.TempDir(), shared(t, "postgres"))
	start(t, beside)
	answers := func() {
		if got := psql(t, s.Addr(), "select current_user"); got != "postgres" {
			t.Errorf("the user through the proxy is %q", got)
		}
	}
	testRestarts(t, s, beside.Addr(), answers, answers)
}
