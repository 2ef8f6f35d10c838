package identity_test

import (
	"errors"
	"testing"

	"github.com/watermill-inbox/inbox/internal/identity"
)

func TestLastErrorKeepsQuotesBesideControlCharacters(t *testing.T) {
	t.Parallel()

	got := identity.LastError(errors.Join(errors.New(`open "C:\mail\"`), errors.New("denied\x00\xff")))
	if want := `open "C:\mail\"\ndenied\x00\xff`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
