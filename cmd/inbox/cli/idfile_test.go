package cli

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

// A program that embeds the commands may pass a download as their standard input.
func TestAnInputThatIsCutOffIsAnError(t *testing.T) {
	t.Parallel()

	for name, sent := range map[string]string{
		"a short list":   "a\nb\n",
		"a long list":    strings.Repeat("a\n", headBytes),
		"a long stream":  strings.Repeat(`{"id": "a"}`, headBytes/8),
		"a lone heading": "event_id",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			a := &app{in: io.MultiReader(strings.NewReader(sent), iotest.ErrReader(fmt.Errorf("connection closed: %w", io.EOF)))}
			if names, err := a.readNames([]string{"first", "-"}); err == nil {
				t.Errorf("got %d names and no error", len(names))
			}
		})
	}
}
