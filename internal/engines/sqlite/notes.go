package sqlite

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// A note is a named text, such as a process's heartbeat; see [store.NoteStatements]. Notes have no table of their own,
// and reuse three columns of the upkeep table: duty has the note's name, last_error has its text, and owner is all
// zeros. Duties lists only the rows without an owner, so it skips notes.

// WriteNotes creates or replaces notes. {0} and {1} are the name and the text of each note in the list. Without WHERE
// true, SQLite would parse the ON of ON CONFLICT as part of a join.
func (Engine) WriteNotes(ctx context.Context, tx *store.Tx, notes []store.Note) error {
	return tx.Run(ctx,
		`INSERT INTO {upkeep} (duty, owner, last_error) SELECT {0}, zeroblob(16), {1} FROM json_each(?1) AS r WHERE true
		ON CONFLICT (duty) DO UPDATE SET last_error = excluded.last_error`,
		list(notes, func(n store.Note) []string { return []string{n.Name, n.Text} }))
}

// LockNote does nothing. SQLite has only one writer, so a writing transaction already excludes all others.
func (Engine) LockNote(context.Context, *store.Tx, string) error { return nil }

// Notes returns the notes whose names begin with prefix. The upkeep table that it reads is small.
func (Engine) Notes(ctx context.Context, tx *store.Tx, prefix string) ([]store.Note, error) {
	return store.Rows(ctx, tx, store.ScanNote, `SELECT duty, COALESCE(last_error, '') FROM {upkeep} WHERE duty LIKE ?1`,
		prefix+"%")
}

// DeleteNotes deletes notes.
func (Engine) DeleteNotes(ctx context.Context, tx *store.Tx, names []string) error {
	return tx.Run(ctx, `DELETE FROM {upkeep} WHERE duty IN (SELECT {0} FROM json_each(?1) AS r)`,
		list(names, func(name string) []string { return []string{name} }))
}

// Pause keeps a row for a paused consumer in the table of the upkeep. The row has an owner, so Duties does not list it.
func (Engine) Pause(ctx context.Context, tx *store.Tx, consumer, record string) error {
	return tx.Run(ctx, `REPLACE INTO {upkeep} (duty, owner, last_error) VALUES ('pause ' || ?1, zeroblob(16), ?2)`,
		consumer, record)
}

// paused cuts the prefix "pause " off the names of the rows that Pause has written.
const paused = `SELECT substr(duty, 7) FROM {upkeep} WHERE duty LIKE 'pause %' ORDER BY duty`

// Paused returns the paused consumers. The upkeep table that it reads is small.
func (Engine) Paused(ctx context.Context, tx *store.Tx) (consumers []string, err error) {
	return store.Rows(ctx, tx, store.ScanValue[string], paused)
}
