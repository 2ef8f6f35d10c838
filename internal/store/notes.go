package store

import (
	"context"
	"database/sql"
)

// NoteStatements keep named texts in the upkeep table, whose rows otherwise describe the periodic duties. A note's name
// is in the column duty, and its text in last_error. Its column owner is set to zeros, because [Upkeep.Duties] lists
// only the rows without an owner.
type NoteStatements interface {
	// WriteNotes creates or replaces notes with distinct names, in one statement.
	WriteNotes(ctx context.Context, tx *Tx, notes []Note) error
	// LockNote creates or locks a note, and keeps its text. It waits for the transaction's lock timeout, or for a
	// second on MySQL.
	LockNote(ctx context.Context, tx *Tx, name string) error
	// Notes returns the notes whose names begin with prefix, which must not contain LIKE wildcards.
	Notes(ctx context.Context, tx *Tx, prefix string) ([]Note, error)
	DeleteNotes(ctx context.Context, tx *Tx, names []string) error
}

// Note has a name of up to 300 characters, and a text of up to 2,000.
type Note struct{ Name, Text string }

// ScanNote reads the columns name and text.
func ScanNote(rows *sql.Rows, n *Note) error { return rows.Scan(&n.Name, &n.Text) }
