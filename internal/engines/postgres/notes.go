package postgres

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// WriteNotes creates or replaces notes.
func (Engine) WriteNotes(ctx context.Context, tx *store.Tx, notes []store.Note) error {
	_, err := tx.Exec(ctx, `INSERT INTO {upkeep} (duty, owner, last_error)
		SELECT n.name, '00000000-0000-0000-0000-000000000000', n.text FROM unnest($1::text[], $2::text[]) AS n (name, text)
		ON CONFLICT (duty) DO UPDATE SET last_error = excluded.last_error`,
		lists(notes, 2, func(n store.Note) []string { return []string{n.Name, n.Text} })...)

	return err
}

// LockNote relies on the transaction's lock timeout.
func (e Engine) LockNote(ctx context.Context, tx *store.Tx, name string) error {
	return e.WriteNotes(ctx, tx, []store.Note{{Name: name}})
}

// Notes reads the table of the upkeep, which is small.
func (Engine) Notes(ctx context.Context, tx *store.Tx, prefix string) ([]store.Note, error) {
	return store.Rows(ctx, tx, store.ScanNote, `SELECT duty, COALESCE(last_error, '') FROM {upkeep} WHERE duty LIKE $1::text`, prefix+"%")
}

// DeleteNotes deletes notes.
func (Engine) DeleteNotes(ctx context.Context, tx *store.Tx, names []string) error {
	_, err := tx.Exec(ctx, `DELETE FROM {upkeep} WHERE duty = ANY($1::text[])`,
		lists(names, 1, func(name string) []string { return []string{name} })...)

	return err
}

// LockConsumer creates or locks a consumer's row, and returns the connection's schema.
func (Engine) LockConsumer(ctx context.Context, tx *store.Tx, name string) (string, error) {
	_, err := tx.Exec(ctx, `INSERT INTO {upkeep} (duty, owner) VALUES ('consumer ' || $1::text, '00000000-0000-0000-0000-000000000000')
		ON CONFLICT (duty) DO UPDATE SET ends_at = NULL`, name)
	if err != nil {
		return "", err
	}

	return store.Get[string](ctx, tx, `SELECT COALESCE(current_schema()::text, '')`)
}

// UpdateConsumer replaces a consumer's settings.
func (Engine) UpdateConsumer(ctx context.Context, tx *store.Tx, name, settings string) error {
	_, err := tx.Exec(ctx, `UPDATE {upkeep} SET last_error = $1 WHERE duty = 'consumer ' || $2::text`, settings, name)

	return err
}
