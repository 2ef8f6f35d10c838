package mysql

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file encodes the arguments of statements. A list of any length is one JSON argument, which a placeholder such as
// {keys} turns into a table; see shorthands in engine.go.

// list encodes rows as a single argument: a JSON array of arrays.
func list[T any](rows []T, row func(T) []any) string {
	values := make([][]any, len(rows))
	for i, r := range rows {
		values[i] = row(r)
	}

	encoded, _ := json.Marshal(values) // strings and numbers cannot fail

	return string(encoded)
}

func keyList(keys []identity.Key) string {
	return list(keys, func(key identity.Key) []any { return []any{key.Hex()} })
}

// sortedKeyList returns the argument for {keys} from a set of keys.
func sortedKeyList(found store.Keys) string {
	return keyList(slices.SortedFunc(maps.Keys(found), identity.Key.Compare))
}

func numberList[N ~int | ~int64](numbers []N) string {
	return list(numbers, func(n N) []any { return []any{n} })
}

// rowID identifies a stored message. On sharded tables, seq alone does not.
type rowID struct {
	seq int64
	key identity.Key
}

// rowList returns the argument for {rows}.
func rowList(rows []rowID) string {
	return list(rows, func(r rowID) []any { return []any{r.seq, r.key.Hex()} })
}

// eventList returns the argument for {events}. A shard key is in hexadecimal, because it may have any bytes.
func eventList(events []store.Event) string {
	return list(events, func(e store.Event) []any {
		if e.ShardKey == nil {
			return eventColumns(e)
		}

		return append(eventColumns(e), fmt.Sprintf("%x", fmt.Sprint(e.ShardKey)))
	})
}

func eventColumns(e store.Event) []any {
	return []any{
		e.Key.Hex(),
		identity.Printable(e.Consumer),
		identity.Printable(e.Source),
		identity.Printable(e.ID),
		identity.Printable(e.Type),
		int64(e.Fingerprint),
	}
}

// tokenList returns the argument for {owned}.
func tokenList(tokens []store.Token) string { return list(tokens, tokenColumns) }

func tokenColumns(t store.Token) []any { return []any{t.Key.Hex(), t.Owner.Hex(), t.Number} }

// runWithKeys runs statements whose only argument is a list of keys. It does nothing without keys.
func runWithKeys(ctx context.Context, tx *store.Tx, found store.Keys, statements ...string) error {
	if len(found) == 0 {
		return nil
	}

	return tx.ExecEach(ctx, statements, sortedKeyList(found))
}

// lockAndRun runs the locking query find, and then runs further statements with the keys that it found.
func lockAndRun(
	ctx context.Context, tx *store.Tx, find string, args []any, then ...string,
) (found store.Keys, err error) {
	found, err = tx.Keys(ctx, find, args...)
	if err == nil {
		err = runWithKeys(ctx, tx, found, then...)
	}

	return found, err
}

// micros returns SQL that converts a time to microseconds since 1970. Times are never read or written in another form,
// so the time settings of the driver and of the session do not matter.
func micros(t string) string { return `TIMESTAMPDIFF(MICROSECOND, '1970-01-01', ` + t + `)` }

// timeArgument is a placeholder for microseconds since 1970, converted to a time.
const timeArgument = `(TIMESTAMP '1970-01-01 00:00:00' + INTERVAL ? MICROSECOND)`
