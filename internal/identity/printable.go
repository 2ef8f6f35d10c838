package identity

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	// MaxPrintable is the length in bytes to which ids, sources, consumers and types are cut in the readable columns.
	MaxPrintable = 255
	// MaxLastError is the length in bytes to which the stored error of a failed attempt is cut.
	MaxLastError = 2000
)

// Printable returns s in a form that every database, log and terminal can hold: up to MaxPrintable bytes of valid
// UTF-8, with unprintable characters escaped as in a Go string. Use it for display only, never to compare ids.
func Printable(s string) string { return printableUpTo(s, MaxPrintable) }

// printableUpTo escapes s unless it is plain. If the result is longer than limit bytes, it is cut and ends with an
// ellipsis.
func printableUpTo(s string, limit int) string {
	if len(s) <= limit && isPlain(s) {
		return s
	}

	quoted := strconv.Quote(s[:min(len(s), limit)])
	escaped := quoted[1 : len(quoted)-1]

	if len(s) <= limit && len(escaped) <= limit {
		return escaped
	}

	return strings.ToValidUTF8(escaped[:min(len(escaped), limit-len(ellipsis))], "") + ellipsis
}

const ellipsis = "…"

// isPlain reports whether s is valid UTF-8 without unprintable characters.
func isPlain(s string) bool {
	for _, r := range s {
		if r >= ' ' && r <= '~' { // printable ASCII needs no further test
			continue
		}

		if r == utf8.RuneError || !strconv.IsPrint(r) {
			return false
		}
	}

	return true
}

// ASCII returns s with a question mark in place of each character above '~'. It is the fallback for a text that the
// database's encoding may not be able to hold.
func ASCII(s string) string {
	return strings.Map(func(r rune) rune {
		if r > '~' {
			return '?'
		}

		return r
	}, s)
}
