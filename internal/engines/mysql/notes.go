package mysql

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
		SELECT r.name, REPEAT(X'00', 16), r.note FROM `+listTable(`name VARCHAR(300) CHARACTER SET utf8mb4 PATH '$[0]',
			note VARCHAR(2000) CHARACTER SET utf8mb4 PATH '$[1]'`)+`
		ON DUPLICATE KEY UPDATE last_error = VALUES(last_error)`,
		list(notes, func(n store.Note) []any { return []any{n.Name, n.Text} }))
}

// LockNote creates or locks a note. A note's ends_at is always NULL, so the assignment only locks the row.
func (Engine) LockNote(ctx context.Context, tx *store.Tx, name string) error {
	return withShortLockWait(ctx, tx, func() error {
		return tx.Run(ctx,
			`INSERT INTO {upkeep} (duty, owner) VALUES (?, REPEAT(X'00', 16)) ON DUPLICATE KEY UPDATE ends_at = NULL`,
			name)
	})
}

// Notes returns the notes whose names begin with prefix. It reads a range of the primary key.
func (Engine) Notes(ctx context.Context, tx *store.Tx, prefix string) ([]store.Note, error) {
	return store.Rows(ctx, tx, store.ScanNote, `SELECT duty, COALESCE(last_error, '') FROM {upkeep} WHERE duty LIKE ?`,
		prefix+"%")
}

// DeleteNotes deletes one row at a time. For a list, the optimizer may read the whole table. It would then wait for the
// rows of the same table that serve as the locks of ordering keys; see lockOrder.
func (Engine) DeleteNotes(ctx context.Context, tx *store.Tx, names []string) error {
	for _, name := range names {
		if err := tx.Run(ctx, `DELETE FROM {upkeep} WHERE duty = ?`, name); err != nil {
			return err
		}
	}

	return nil
}

// CurrentSchema returns the connection's database.
func (Engine) CurrentSchema(ctx context.Context, tx *store.Tx) (string, error) {
	if tx.Shard != "" { // DATABASE() would include the shard
		return serverOf(tx).keyspace.name, nil
	}

	return store.Get[string](ctx, tx, `SELECT COALESCE(DATABASE(), '')`)
}
