package store

import (
	"slices"
	"testing"

	"github.com/watermill-inbox/inbox/internal/identity"
)

func TestLinksInReadsTheStoredNames(t *testing.T) {
	t.Parallel()

	key := identity.Key{0xab}

	const name = "\tsame event as ab000000000000000000000000000000"

	steps := []Step{{name, key[:]}, {"charge", key[:]}, {name + " (current identity)", key[:]}, {name + " (former identity)", key[:]}, {name, nil}}
	want := []Link{{key, Alias}, {key, CurrentIdentity}, {key, FormerIdentity}}

	if got := linksIn(steps); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
