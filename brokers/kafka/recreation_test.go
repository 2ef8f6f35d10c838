package kafka

import "testing"

func TestOnlyOffsetsOfADeletedTopicAreRewound(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		current, committed topicStamp
		want               bool
	}{
		"recreated topic":                {"eu/orders#2", "eu/orders#1", true},
		"same topic":                     {"eu/orders#1", "eu/orders#1", false},
		"committed by another client":    {"eu/orders#1", "", false},
		"mirrored from another cluster":  {"eu/orders#2", "us/orders#1", false},
		"copied from another topic":      {"eu/orders#2", "eu/orders-old#1", false},
		"the broker reports no topic id": {"", "#1", false},
	} {
		if got := test.current.replaces(test.committed); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
