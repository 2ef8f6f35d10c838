package sqlite

import (
	"context"
	"encoding/hex"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/identity"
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

const (
	never = `253402300799000` // store.Never

	// isBlocking holds for a dead letter p that blocks its ordering key.
	isBlocking = `p.not_before = ` + never
)

// Block marks dead letters.
func (Engine) Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	_, err := tx.Exec(ctx, `UPDATE {payloads} SET not_before = `+never+` WHERE key {in_list} AND dead_at IS NOT NULL`, keyList(keys))

	return err
}
