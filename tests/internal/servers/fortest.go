package servers

import "testing"

// StartPrivate starts a server that only one test uses, and kills it after that test.
func StartPrivate[S Server](t testing.TB, server S) S {
	t.Helper()
	t.Cleanup(func() {
		if err := server.Kill(); err != nil {
			t.Error(err)
		}
	})

	if err := server.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	return server
}
