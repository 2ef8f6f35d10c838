package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"

	"golang.org/x/term"
)

// printResult prints a text or, with --json, an object.
func (a *app) printResult(object any, text string) error {
	if a.flags.json {
		return a.printJSON(object)
	}

	return a.print(text + "\n")
}

// print writes a text to the standard output, unless the text is empty.
func (a *app) print(text string) (err error) {
	if text != "" {
		_, err = io.WriteString(a.out, text)
	}

	return err
}

// printJSON prints an object as one line of JSON. It also escapes the control and bidirectional characters that JSON
// allows.
func (a *app) printJSON(object any) error {
	var line strings.Builder

	encoder := json.NewEncoder(&line)
	encoder.SetEscapeHTML(false)

	if err := encoder.Encode(object); err != nil {
		return err
	}

	var escaped strings.Builder

	for _, r := range line.String() {
		if r > '~' && unicode.In(r, unicode.Cc, unicode.Bidi_Control) {
			fmt.Fprintf(&escaped, `\u%04x`, r)
		} else {
			escaped.WriteRune(r)
		}
	}

	return a.print(escaped.String())
}

// isTerminal reports whether an input or an output is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)

	return ok && term.IsTerminal(int(f.Fd()))
}
