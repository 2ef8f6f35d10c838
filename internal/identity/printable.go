package identity

import (
	"errors"
	"fmt"
	"math"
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

// Usable returns err, or a replacement if the methods of err panic. That happens when a handler returns a nil pointer
// as an error, and on a goroutine of the inbox the panic would end the process.
func Usable(err error) (usable error) {
	defer func() {
		if r := recover(); r != nil {
			usable = fmt.Errorf("error of type %T, whose methods panic: %v", err, r)
		}
	}()

	if err != nil && !errors.Is(err, errNone) { // errors.Is calls the Is and Unwrap methods of every wrapped error
		_ = err.Error()
	}

	return err
}

// errNone is wrapped by no error, so a search for it visits an error's whole chain.
var errNone = errors.New("none")

// LastError returns the text of an error in a form that can be stored. A long text loses its middle, because the root
// cause of a wrapped error comes last.
func LastError(err error) string {
	const tail = MaxLastError / 2

	text := err.Error()
	if len(text) > 2*MaxLastError { // bounds the cost of escaping
		text = text[:MaxLastError] + text[len(text)-MaxLastError:]
	}

	if !isPlain(text) {
		text = unescapeQuotes.Replace(printableUpTo(text, math.MaxInt))
	}

	if len(text) <= MaxLastError {
		return text
	}

	return strings.ToValidUTF8(text[:MaxLastError-tail-len(ellipsis)]+ellipsis+text[len(text)-tail:], "")
}

// unescapeQuotes undoes the escaping of quotes and backslashes, so that a search finds a text whether or not its error
// has several lines.
var unescapeQuotes = strings.NewReplacer(`\"`, `"`, `\\`, `\`)

const ellipsis = "…"

func printableUpTo(s string, limit int) string {
	if len(s) <= limit && isPlain(s) {
		return s
	}

	quoted := strconv.Quote(s[:min(len(s), limit)])
	quoted = quoted[1 : len(quoted)-1]

	if len(s) <= limit && len(quoted) <= limit {
		return quoted
	}

	return strings.ToValidUTF8(quoted[:min(len(quoted), limit-len(ellipsis))], "") + ellipsis
}

// isPlain reports whether s is valid UTF-8 without unprintable characters.
func isPlain(s string) bool {
	for _, r := range s {
		if (r < ' ' || r > '~') && (r == utf8.RuneError || !strconv.IsPrint(r)) {
			return false
		}
	}

	return true
}

// ASCII returns s with a question mark in place of each character above '~'.
func ASCII(s string) string {
	return strings.Map(func(r rune) rune {
		if r > '~' {
			return '?'
		}

		return r
	}, s)
}
