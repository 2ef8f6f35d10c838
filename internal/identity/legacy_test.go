package identity_test

import (
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// The timed keys are from the key vectors of the legacy format.
func TestLegacyKeys(t *testing.T) {
	t.Parallel()

	plausible := time.UnixMilli(1764592087123)

	for _, c := range []struct {
		id   string
		at   time.Time
		want string
	}{
		{"orders/4711", time.Time{}, ""},
		{"orders/4711", plausible, ""},
		{"019ad9e2-7053-7abc-bdef-0123456789ab", plausible, ""},
		{"01KBCY4W2K0000000000000000", plausible, ""},
		{"80000000-0000-7abc-8def-0123456789ab", time.Time{}, ""},
		{"80000000-0000-7abc-8def-0123456789ab", plausible, "b995b07e395e1e8291d9e4827f8c88ad"},
		{"7fffffff-ffff-7abc-bdef-0123456789ab", time.Time{}, "7fffffffffff28a1ce4c9b372bb41f4e"},
		{"orders/4711", time.UnixMilli(0), "000000000000c113964d2d22e90ed165"},
	} {
		var got []string
		for _, key := range identity.LegacyKeys(identity.Event{Consumer: "billing", Source: "orders", ID: c.id, Time: c.at}) {
			got = append(got, key.Hex())
		}

		if strings.Join(got, " ") != c.want {
			t.Errorf("%s at %s: got %q, want %q", c.id, c.at, got, c.want)
		}
	}
}
