package postgres

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// A note is a named text, such as a process's heartbeat; see [store.NoteStatements]. Notes have no table of their own,
// and reuse three columns of the upkeep table: duty has the note's name, last_error has its text, and owner is all
// zeros. Duties lists only the rows without an owner, so it skips notes.

// WriteNotes creates or replaces notes.
func (Engine) WriteNotes(ctx context.Context, tx *store.Tx, notes []store.Note) error {
	return tx.Run(ctx, `INSERT INTO {upkeep} (duty, owner, last_error)
		SELECT n.name, '00000000-0000-0000-0000-000000000000', n.text
		FROM unnest($1::text[], $2::text[]) AS n (name, text)
		ON CONFLICT (duty) DO UPDATE SET last_error = excluded.last_error`,
		columnArrays(notes, 2, func(n store.Note) []string { return []string{n.Name, n.Text} })...)
}

// LockNote creates or locks a note. A note's ends_at is always NULL, so the assignment only locks the row. The
// transaction's lock timeout limits the wait.
func (Engine) LockNote(ctx context.Context, tx *store.Tx, name string) error {
	return tx.Run(ctx,
		`INSERT INTO {upkeep} (duty, owner, last_error) VALUES ($1::text, '00000000-0000-0000-0000-000000000000', '')
		ON CONFLICT (duty) DO UPDATE SET ends_at = NULL`, name)
}

// LockNotes creates or locks notes with distinct names, and returns them. The order prevents deadlocks.
func (Engine) LockNotes(ctx context.Context, tx *store.Tx, names []string) ([]store.Note, error) {
	return store.Rows(ctx, tx, store.ScanNote, `INSERT INTO {upkeep} (duty, owner, last_error)
		SELECT n.name, '00000000-0000-0000-0000-000000000000', '' FROM unnest($1::text[]) AS n (name) ORDER BY n.name
		ON CONFLICT (duty) DO UPDATE SET ends_at = NULL RETURNING duty, COALESCE(last_error, '')`, textArray(names)...)
}

// NamedNotes returns the existing notes with these names.
func (Engine) NamedNotes(ctx context.Context, tx *store.Tx, names []string) ([]store.Note, error) {
	return store.Rows(ctx, tx, store.ScanNote,
		`SELECT duty, COALESCE(last_error, '') FROM {upkeep} WHERE duty = ANY($1::text[])`, textArray(names)...)
}

// Notes returns the notes whose names begin with prefix. The upkeep table that it reads is small.
func (Engine) Notes(ctx context.Context, tx *store.Tx, prefix string) ([]store.Note, error) {
	return store.Rows(ctx, tx, store.ScanNote,
		`SELECT duty, COALESCE(last_error, '') FROM {upkeep} WHERE duty LIKE $1::text`,
		prefix+"%")
}

// DeleteNotes deletes notes.
func (Engine) DeleteNotes(ctx context.Context, tx *store.Tx, names []string) error {
	return tx.Run(ctx, `DELETE FROM {upkeep} WHERE duty = ANY($1::text[])`, textArray(names)...)
}

// textArray returns the arguments of a statement whose only parameter is an array of texts.
func textArray(texts []string) []any {
	return columnArrays(texts, 1, func(text string) []string { return []string{text} })
}

// Pause keeps a row for a paused consumer in the table of the upkeep. The row has an owner, so Duties does not list it.
// Pause always deletes the row first: a role without that privilege could not resume the consumer. WriteNotes would
// also need the privilege to update, which a service may lack.
func (Engine) Pause(ctx context.Context, tx *store.Tx, consumer, record string) error {
	if err := tx.Run(ctx, `DELETE FROM {upkeep} WHERE duty = 'pause ' || $1::text`, consumer); err != nil {
		return err
	}

	return tx.Run(ctx, `INSERT INTO {upkeep} (duty, owner, last_error)
		VALUES ('pause ' || $1::text, '00000000-0000-0000-0000-000000000000', $2) ON CONFLICT (duty) DO NOTHING`,
		consumer, record)
}

// paused cuts the prefix "pause " off the names of the rows that Pause has written.
const paused = `SELECT substr(duty, 7) FROM {upkeep} WHERE duty LIKE 'pause %' ORDER BY duty`

// Paused returns the paused consumers. The upkeep table that it reads is small.
func (Engine) Paused(ctx context.Context, tx *store.Tx) (consumers []string, err error) {
	return store.Rows(ctx, tx, store.ScanValue[string], paused)
}
