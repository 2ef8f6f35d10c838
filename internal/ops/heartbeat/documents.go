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

// document is a value that is stored as JSON in notes, which are named rows of the upkeep table. A row's text is
// limited, so a document is split into numbered rows, such as "heartbeat of process abc #0000" and "… #0001".
//
// Each process has a Beat, which only that process and erasures write. The other three types are the consumers'
// documents, which all processes share, and change only after lockDocuments. Other versions of the library read all
// four types, so fields may only be added.
type document interface {
	Beat | history | entry | Mark
}

// The names of rows. They are stored in the database, so they must not change.
const (
	rowPrefix     = "heartbeat "
	beatPrefix    = rowPrefix + "of process "
	historyPrefix = rowPrefix + "of consumer "
	entryPrefix   = rowPrefix + "roster "
	markPrefix    = rowPrefix + "mark "
	lockRow       = "heartbeats' lock"
)

// rowName returns the name of a consumer's document, to which encode adds the numbers of the rows.
func rowName(prefix, consumer string) string {
	hash := sha256.Sum256([]byte(consumer))

	return fmt.Sprintf("%s%x", prefix, hash[:8])
}

// numbered returns the name of one of a document's rows.
func numbered(name string, row int) string { return fmt.Sprintf("%s #%04d", name, row) }

// rowSize is the most text that one row can hold. The limit comes from the column's size on MySQL.
const rowSize = 2000

// encode splits a document's JSON into numbered rows. It escapes all non-ASCII characters, so that any database
// encoding can store the text.
func encode[T document](name string, value T) (rows []store.Note) {
	encoded, _ := json.Marshal(value) // strings and numbers cannot fail

	var text []byte

	for _, unit := range utf16.Encode([]rune(string(encoded))) {
		if unit > '~' {
			text = fmt.Appendf(text, `\u%04x`, unit)
		} else {
			text = append(text, byte(unit))
		}
	}

	for part := range slices.Chunk(text, rowSize) {
		rows = append(rows, store.Note{Name: numbered(name, len(rows)), Text: string(part)})
	}

	return rows
}

// stored is a document with the names of its rows. Its value is zero if it cannot be read.
type stored[T document] struct {
	value T
	rows  []string
}

// decode returns the documents whose names have a prefix. If a document has shrunk, rows of its previous content remain
// after it. They do no harm, because the decoder stops at the end of the first JSON value.
func decode[T document](rows []store.Note, prefix string) (documents []stored[T]) {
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

// lockDocuments locks the consumers' documents until the transaction ends.
func lockDocuments(ctx context.Context, db *store.DB, tx *store.Tx) error {
	if err := tx.RequireAtomic(); err != nil {
		return err
	}

	return db.Upkeep.LockNote(ctx, tx, lockRow)
}

// readLocked locks the consumers' documents, and returns the documents whose names have a prefix.
func readLocked[T document](ctx context.Context, db *store.DB, tx *store.Tx, prefix string) ([]stored[T], error) {
	if err := lockDocuments(ctx, db, tx); err != nil {
		return nil, err
	}

	rows, err := db.Upkeep.Notes(ctx, tx, prefix)

	return decode[T](rows, prefix), err
}

// writeRows writes rows in statements that fit into the packets of old MySQL servers.
func writeRows(ctx context.Context, db *store.DB, tx *store.Tx, rows []store.Note) error {
	const perStatement = 100

	// Several statements need a transaction, so that no reader sees half a document.
	if len(rows) > perStatement {
		if err := tx.RequireAtomic(); err != nil {
			return err
		}
	}

	for chunk := range slices.Chunk(rows, perStatement) {
		if err := db.Upkeep.WriteNotes(ctx, tx, chunk); err != nil {
			return err
		}
	}

	return nil
}
