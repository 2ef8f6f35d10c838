package cli

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/transform"
)

func TestALoneCREndsALine(t *testing.T) {
	t.Parallel()

	for text, want := range map[string]string{
		"a\rb\r":         "a\nb\n",
		"a\r\nb\rc\n":    "a\r\nb\nc\n",
		"\"a\rb\"\r\x8e": "\"a\rb\"\n\x8e",
	} {
		got, err := io.ReadAll(transform.NewReader(iotest.OneByteReader(strings.NewReader(text)), new(lineEnds)))
		if string(got) != want || err != nil {
			t.Errorf("%q: got %q and %v, want %q", text, got, err, want)
		}
	}
}
