package identity

import (
	"errors"
	"fmt"
	"math"
	"strings"
)

// Usable returns err, or a replacement if the methods of err panic. That happens when a handler returns a nil pointer
// as an error, and on a goroutine of the inbox the panic would end the process.
func Usable(err error) (usable error) {
	defer func() {
		if r := recover(); r != nil {
			usable = fmt.Errorf("error of type %T, whose methods panic: %v", err, r)
		}
	}()

	// These calls only provoke the panic. errors.Is calls the Is and Unwrap methods of every wrapped error.
	if err != nil && !errors.Is(err, errNone) {
		_ = err.Error()
	}

	return err
}

// errNone is wrapped by no error, so a search for it visits an error's whole chain.
var errNone = errors.New("none")

// LastError returns the text of an error in a form that can be stored. A long text loses its middle, because the root
// cause of a wrapped error comes last.
func LastError(err error) string {
	const (
		tail = MaxLastError / 2
		head = MaxLastError - tail - len(ellipsis)
	)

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

	return strings.ToValidUTF8(text[:head]+ellipsis+text[len(text)-tail:], "")
}

// unescapeQuotes undoes the escaping of quotes and backslashes, so that a search finds a text whether or not its error
// has several lines.
var unescapeQuotes = strings.NewReplacer(`\"`, `"`, `\\`, `\`)
