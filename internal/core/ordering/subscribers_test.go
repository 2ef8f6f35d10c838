package ordering_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

func TestHasKeys(t *testing.T) {
	t.Parallel()

	type (
		plain  struct{ message.Subscriber }
		preset struct {
			message.Subscriber
			ordering.Keyed
		}
	)

	for name, tc := range map[string]struct {
		subscriber message.Subscriber
		want       bool
	}{
		"an unknown subscriber":           {plain{}, false},
		"a preset with keys":              {&preset{Keyed: true}, true},
		"a preset without keys":           {&preset{Keyed: false}, false},
		"a decorator that hides a preset": {plain{&preset{Keyed: true}}, false},
		"a sequence":                      {ordering.Sequence{Subscriber: &preset{Keyed: false}}, true},
	} {
		if got := ordering.HasKeys(tc.subscriber); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}
