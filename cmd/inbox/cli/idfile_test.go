package cli

import (
	"fmt"
	"io"
	"slices"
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

func TestEveryLineEndReadsAlike(t *testing.T) {
	t.Parallel()

	long := strings.Repeat("x", 2*headBytes)

	for name, c := range map[string]struct {
		text string
		want []string
	}{
		"mixed in a list":             {"a\nb\rc\r\nd\r\r\ne\r", []string{"a", "b", "c", "d", "e"}},
		"mixed in a CSV file":         {"n,key\r\n1,a\r2,b\n3,c", []string{"a", "b", "c"}},
		"mixed in UTF-16":             {"\xff\xfea\x00\r\x00\n\x00b\x00\r\x00c\x00", []string{"a", "b", "c"}},
		"mixed around a quoted CR":    {"n,key\n1, \"a\"\"\rb\"\r2,c", []string{"a\"\rb", "c"}},
		"CR after a long first line":  {long + "\ra\rb\r", []string{long, "a", "b"}},
		"CR after a quote in a title": {"Sales of 5\" disks\rkey\r\"a\rb\"\rc\r", []string{"a\rb", "c"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			a := &app{in: iotest.OneByteReader(strings.NewReader(c.text))}

			got, err := a.readNames([]string{"-"})
			if err != nil || !slices.Equal(got, c.want) {
				t.Errorf("got %.20q and %v, want %.20q", got, err, c.want)
			}
		})
	}
}

func TestAnErrorCountsEveryLineEndOnce(t *testing.T) {
	t.Parallel()

	// Lines of three bytes put a CRLF across the border of every buffer whose size is a power of two.
	manyLines := strings.Repeat("a\r\n", headBytes)

	for name, c := range map[string]struct {
		text string
		line int
	}{
		"a label below a header":   {"key\r\na\rb\nTotal\r", 4},
		"a label after many CRLFs": {manyLines + "b\rTotal\r\n", headBytes + 2},
		"a quote within an id":     {"a\nb\rc\"d\re\r", 3},
		"a quote that never ends":  {"a\nb\r\"c\rd\r", 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			a := &app{in: strings.NewReader(c.text)}
			want := fmt.Sprintf("line %d:", c.line)

			_, err := a.readNames([]string{"-"})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		})
	}
}
