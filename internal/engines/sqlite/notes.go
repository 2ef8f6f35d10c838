package sqlite

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// WriteNotes creates or replaces notes.
func (Engine) WriteNotes(ctx context.Context, tx *store.Tx, notes []store.Note) error {
	return tx.Run(ctx,
		`INSERT INTO {upkeep} (duty, owner, last_error) SELECT {0}, zeroblob(16), {1} FROM json_each(?1) AS r WHERE true
		ON CONFLICT (duty) DO UPDATE SET last_error = excluded.last_error`,
		list(notes, func(n store.Note) []string { return []string{n.Name, n.Text} }))
}

// LockNote locks nothing: there is one writer.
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

// CurrentSchema returns "main".
func (e Engine) CurrentSchema(context.Context, *store.Tx) (string, error) {
	return e.DefaultSchema(), nil
}
