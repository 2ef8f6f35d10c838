package cli

import (
	"errors"
	"slices"
	"strings"
	"unicode"

	"github.com/google/uuid"
)

const namesHelp = `Name events by key or by event id; "-" reads a list, a CSV file or the output of
--json from standard input. If an id is ambiguous, add --consumer or --source.
A row of the input may have 16 MiB, and an id 256 KiB.`

// readNames returns the keys and event ids in a command's arguments. An argument may have several lines, and "-" is
// standard input.
func (a *app) readNames(args []string) (names []string, err error) {
	add := func(name string) error {
		if name == "" {
			return errors.New("the key is empty")
		}

		names = append(names, name)

		return nil
	}

	for _, arg := range args {
		if arg != "-" {
			names = append(names, splitNames(arg)...)

			continue
		}

		reader := idReader{findColumn: findKeyColumn, add: add}
		if err := reader.read(a.in); err != nil {
			return nil, usage("standard input: %w", err)
		}
	}

	if len(names) == 0 {
		return nil, usage("the list of keys is empty")
	}

	return names, nil
}

// splitNames returns the names in an argument. Each line is one name, because spaces and commas may be part of an event
// id. Only a line that consists entirely of UUIDs, the form of a key, is split further.
func splitNames(arg string) (names []string) {
	for line := range strings.FieldsFuncSeq(trimLineEnd(arg), func(r rune) bool { return r == '\r' || r == '\n' }) {
		words := strings.FieldsFunc(line, func(r rune) bool {
			return unicode.IsSpace(r) || strings.ContainsRune(`,;"'`, r)
		})
		if slices.ContainsFunc(words, func(word string) bool { return uuid.Validate(word) != nil }) {
			words = []string{line}
		}

		names = append(names, words...)
	}

	return names
}

// findKeyColumn prefers a column of keys to a column of event ids.
func findKeyColumn(header []string) (int, error) {
	i, err := findIDColumn(header, "key")
	if i < 0 {
		i, err = findIDColumn(header, "")
	}

	if err != nil {
		return i, errors.New("it is unclear which column names the events: give it the header key")
	}

	return i, nil
}

// trimPasted removes the byte order mark, white space and line ending that surround a value taken from a file.
func trimPasted(text string) string { return strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")) }

// trimLineEnd removes only the byte order mark and line ending, from a name in which spaces are significant.
func trimLineEnd(text string) string {
	return strings.TrimRight(strings.TrimPrefix(text, "\ufeff"), "\r\n")
}

func isBlank(text string) bool { return strings.TrimSpace(text) == "" }
