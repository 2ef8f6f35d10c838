package heartbeat

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode/utf16"

	"github.com/watermill-inbox/inbox/internal/store"
)

// The names of rows. They are stored data.
const (
	rowPrefix     = "heartbeat "
	beatPrefix    = rowPrefix + "of process "
	historyPrefix = rowPrefix + "of consumer "
	lockRow       = "heartbeats' lock"
)

func historyName(consumer string) string {
	hash := sha256.Sum256([]byte(consumer))

	return fmt.Sprintf("%s%x", historyPrefix, hash[:8])
}

// rowSize is the size of the column on MySQL.
const rowSize = 2000

// encode returns the rows of a document: its JSON in ASCII, which every database encoding has, in numbered parts.
func encode[T Beat | history](name string, document T) (rows []store.Note) {
	encoded, _ := json.Marshal(document) // strings and numbers cannot fail

	var text []byte

	for _, unit := range utf16.Encode([]rune(string(encoded))) {
		if unit > '~' {
			text = fmt.Appendf(text, `\u%04x`, unit)
		} else {
			text = append(text, byte(unit))
		}
	}

	for part := range slices.Chunk(text, rowSize) {
		rows = append(rows, store.Note{Name: fmt.Sprintf("%s #%04d", name, len(rows)), Text: string(part)})
	}

	return rows
}

// stored is a document with the names of its rows. Its value is zero if it cannot be read.
type stored[T Beat | history] struct {
	value T
	rows  []string
}

// decode returns the documents whose names have a prefix. A document that has shrunk is followed by parts of an earlier version,
// which the decoder does not read.
func decode[T Beat | history](rows []store.Note, prefix string) (documents []stored[T]) {
	parts := make(map[string][]store.Note)

	for _, row := range rows {
		if name, _, ok := strings.Cut(row.Name, " #"); ok && strings.HasPrefix(name, prefix) {
			parts[name] = append(parts[name], row)
		}
	}

	for _, own := range parts {
		slices.SortFunc(own, func(a, b store.Note) int { return cmp.Compare(a.Name, b.Name) })

		var (
			d     stored[T]
			value T
			text  strings.Builder
		)

		for _, row := range own {
			d.rows = append(d.rows, row.Name)
			text.WriteString(row.Text)
		}

		if json.NewDecoder(strings.NewReader(text.String())).Decode(&value) == nil {
			d.value = value
		}

		documents = append(documents, d)
	}

	return documents
}

// addToHistories locks the consumers' documents, and returns the rows that add the series to them.
func addToHistories(ctx context.Context, db *store.DB, tx *store.Tx, added map[string]Series, now Minute) ([]store.Note, error) {
	if err := db.Upkeep.LockNote(ctx, tx, lockRow); err != nil {
		return nil, err
	}

	found, err := db.Upkeep.Notes(ctx, tx, historyPrefix)
	if err != nil {
		return nil, err
	}

	before := make(map[string]Series)

	for _, h := range decode[history](found, historyPrefix) {
		if h.value.Series != nil {
			before[h.value.Consumer] = h.value.Series
		}
	}

	var rows []store.Note
	for consumer, series := range added {
		rows = append(rows, encode(historyName(consumer), history{consumer, before[consumer].merge(series, now)})...)
	}

	return rows, nil
}

// writeRows writes rows in statements that fit into the packets of old MySQL servers.
func writeRows(ctx context.Context, db *store.DB, tx *store.Tx, rows []store.Note) error {
	const perStatement = 100

	for chunk := range slices.Chunk(rows, perStatement) {
		if err := db.Upkeep.WriteNotes(ctx, tx, chunk); err != nil {
			return err
		}
	}

	return nil
}
