package console

import "testing"

func TestAKeyMayHaveAnyFormOfAUUID(t *testing.T) {
	t.Parallel()

	const printed = "7c9e6679-7425-40de-944b-e07fc1f900e7"

	for text, isKey := range map[string]bool{
		printed:                            true,
		" " + printed + "\n":               true,
		"{" + printed + "}":                true,
		"urn:uuid:" + printed:              true,
		"7C9E6679742540DE944BE07FC1F900E7": true,
		printed + "00":                     false,
		"-" + printed:                      false,
		"":                                 false,
	} {
		key, ok := parseKey(text)
		if ok != isKey || (ok && key.String() != printed) {
			t.Errorf("%q: got %s and %t, want %t", text, key, ok, isKey)
		}
	}
}
