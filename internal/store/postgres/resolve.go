package postgres

import (
	"context"
	"encoding/hex"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements that record why messages fail, and that let operators resolve them.

// WriteHistories finds each message's arguments by the position of its key.
func (Engine) WriteHistories(ctx context.Context, tx *store.Tx, writes []store.HistoryWrite) error {
	_, err := tx.Exec(ctx, `UPDATE {payloads} SET message = substring(message FOR ($2::int[])[array_position($1::uuid[], key)])
			|| decode(($3::text[])[array_position($1::uuid[], key)], 'hex') WHERE key = ANY($1::uuid[])`,
		lists(writes, 3, func(w store.HistoryWrite) []string {
			return []string{w.Key.String(), strconv.Itoa(w.Keep), hex.EncodeToString(w.Records)}
		})...)

	return err
}

const (
	never = `'9999-12-31 23:59:59+00'` // store.Never

	// isBlocking holds for a dead letter p that blocks its ordering key.
	isBlocking = `p.not_before = ` + never
)

// Block marks dead letters.
func (Engine) Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	_, err := tx.Exec(ctx, `UPDATE {payloads} SET not_before = `+never+` WHERE key = ANY($1::uuid[]) AND (dead_at IS NOT NULL) IS TRUE`, keyList(keys))

	return err
}
