package console

import (
	"strings"
	"testing"
)

func TestPayloadsAreIndentedIfTheyStaySmall(t *testing.T) {
	t.Parallel()

	const deep = 9990

	numbers := strings.TrimSuffix(strings.Repeat("0,", 40_000), ",")
	nested := strings.Repeat("[", deep) + numbers + strings.Repeat("]", deep)

	for name, c := range map[string]struct{ payload, want string }{
		"an object":            {`{"order":[1]}`, "{\n  \"order\": [\n    1\n  ]\n}"},
		"arrays in each other": {nested, nested},
		"text":                 {"[x", "[x"},
	} {
		if got := readable([]byte(c.payload)); got.Text != c.want || got.Cut {
			t.Errorf("%s has %d bytes, and is shown with %d, cut: %t", name, len(c.payload), len(got.Text), got.Cut)
		}
	}
}
