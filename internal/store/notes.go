package store

import (
	"context"
	"database/sql"
)

// NoteStatements keep named texts in the upkeep table. A note's name is the row's duty, and its text is last_error. As with a
// pause, its owner hides it from the list of duties.
type NoteStatements interface {
	// WriteNotes creates or replaces notes with distinct names, in one statement.
	WriteNotes(ctx context.Context, tx *Tx, notes []Note) error
	// LockNote creates or locks a note. It waits for a second at most.
	LockNote(ctx context.Context, tx *Tx, name string) error
	// Notes returns the notes whose names begin with a text that has no wildcards of LIKE.
	Notes(ctx context.Context, tx *Tx, prefix string) ([]Note, error)
	DeleteNotes(ctx context.Context, tx *Tx, names []string) error
}

// Note has a name of up to 300 characters, and a text of up to 2,000.
type Note struct{ Name, Text string }

// ScanNote reads the columns name and text.
func ScanNote(rows *sql.Rows, n *Note) error { return rows.Scan(&n.Name, &n.Text) }
