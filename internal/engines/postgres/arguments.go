package postgres

import (
	"strconv"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// columnArrays returns an array literal for each column of a list of rows. Drivers differ in how they send arrays, but
// all send text alike.
func columnArrays[T any](rows []T, columns int, row func(T) []string) []any {
	literals := make([]strings.Builder, columns)

	for n, r := range rows {
		for i, value := range row(r) {
			separator := `","`
			if n == 0 {
				const longestGuess, punctuation = 64, 4

				separator = `{"`
				literals[i].Grow(len(rows) * (min(len(value), longestGuess) + punctuation))
			}

			_, _ = literals[i].WriteString(separator)
			_, _ = literals[i].WriteString(escaped.Replace(value))
		}
	}

	args := make([]any, columns)
	for i := range literals {
		args[i] = "{}"
		if len(rows) > 0 {
			_, _ = literals[i].WriteString(`"}`)
			args[i] = literals[i].String()
		}
	}

	return args
}

// escaped escapes a quoted array element. See https://www.postgresql.org/docs/current/arrays.html#ARRAYS-IO.
var escaped = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// keyList returns a list of keys as an argument.
func keyList(keys []identity.Key) any {
	return columnArrays(keys, 1, func(key identity.Key) []string { return []string{key.String()} })[0]
}

func numberList[N ~int | ~int64](numbers []N) []any {
	return columnArrays(numbers, 1, func(n N) []string { return []string{strconv.FormatInt(int64(n), 10)} })
}

func eventColumns(e store.Event) []string {
	return []string{
		e.Key.String(),
		identity.Printable(e.Consumer),
		identity.Printable(e.Source),
		identity.Printable(e.ID),
		identity.Printable(e.Type),
		strconv.Itoa(int(e.Fingerprint)),
	}
}

// tokenList returns the arguments for {owned}.
func tokenList(tokens []store.Token) []any {
	return columnArrays(tokens, 3, func(t store.Token) []string {
		return []string{t.Key.String(), t.Owner.String(), strconv.FormatInt(t.Number, 10)}
	})
}

// timeFromMicros returns SQL that converts microseconds since 1970 to a timestamp.
func timeFromMicros(arg string) string {
	return `(timestamptz 'epoch' + ` + arg + `::bigint * interval '1 microsecond')`
}
