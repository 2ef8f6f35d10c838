package sqlite

import (
	"context"
	"encoding/hex"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements that record why messages fail, and that let operators resolve them.

// WriteHistories goes through hexadecimal digits, because SQLite can only concatenate text.
func (Engine) WriteHistories(ctx context.Context, tx *store.Tx, writes []store.HistoryWrite) error {
	_, err := tx.Exec(ctx, `UPDATE {payloads} AS p SET message = unhex(hex(substr(p.message, 1, CAST({1} AS INTEGER))) || ({2}))
		FROM json_each(?1) AS r WHERE p.key = unhex({0})`,
		list(writes, func(w store.HistoryWrite) []string {
			return []string{w.Key.Hex(), strconv.Itoa(w.Keep), hex.EncodeToString(w.Records)}
		}))

	return err
}
