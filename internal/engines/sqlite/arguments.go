package sqlite

import (
	"encoding/json"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// list encodes rows as a single argument: a JSON array of arrays. A statement reads it with json_each(?1) AS r, and
// names the columns of a row {0}, {1} and so on; see shorthands.
func list[T any](rows []T, row func(T) []string) any {
	values := make([][]string, len(rows))
	for i, r := range rows {
		values[i] = row(r)
	}

	encoded, _ := json.Marshal(values) // strings cannot fail

	return string(encoded)
}

func keyList(keys []identity.Key) any {
	return list(keys, func(key identity.Key) []string { return []string{key.Hex()} })
}

func eventColumns(e store.Event) []string {
	return []string{
		e.Key.Hex(),
		identity.Printable(e.Consumer),
		identity.Printable(e.Source),
		identity.Printable(e.ID),
		identity.Printable(e.Type),
	}
}

// tokenList returns the argument for {owned}.
func tokenList(tokens []store.Token) any {
	return list(tokens, func(t store.Token) []string {
		return []string{t.Key.Hex(), t.Owner.Hex(), strconv.FormatInt(t.Number, 10)}
	})
}

// secondArgumentAsTime converts ?2 from microseconds since 1970 to the ledger's text format.
const secondArgumentAsTime = `strftime('%Y-%m-%d %H:%M:%f', CAST(?2 AS INTEGER) / 1000000.0, 'unixepoch')`
