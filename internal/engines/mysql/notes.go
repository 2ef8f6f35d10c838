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

// Pause writes a row for the consumer to the upkeep table. The row has an owner, so Duties does not list it. REPLACE
// needs the DELETE privilege, so a user who could not resume the consumer cannot pause it either.
func (Engine) Pause(ctx context.Context, tx *store.Tx, consumer, record string) error {
	return tx.Run(ctx,
		`REPLACE INTO {upkeep} (duty, owner, last_error) VALUES (CONCAT('pause ', ?), REPEAT(X'00', 16), ?)`,
		consumer, record)
}

// paused cuts the prefix "pause " off the names of the rows that Pause has written.
const paused = `SELECT SUBSTRING(duty, 7) FROM {upkeep} WHERE duty LIKE 'pause %' ORDER BY duty`

// Paused returns the paused consumers. The upkeep table that it reads is small.
func (Engine) Paused(ctx context.Context, tx *store.Tx) (consumers []string, err error) {
	return store.Rows(ctx, tx, store.ScanValue[string], paused)
}
