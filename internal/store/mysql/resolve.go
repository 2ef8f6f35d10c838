package mysql

import (
	"context"
	"encoding/hex"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements that record why messages fail, and that let operators resolve them.

// WriteHistories leaves room for the other columns, so that the row still fits into a packet.
func (Engine) WriteHistories(ctx context.Context, tx *store.Tx, writes []store.HistoryWrite) error {
	_, err := tx.Exec(ctx, `UPDATE `+listTable(`k CHAR(32) PATH '$[0]', keep INT PATH '$[1]', records MEDIUMTEXT PATH '$[2]'`)+`
		STRAIGHT_JOIN {payloads} AS p ON p.key = UNHEX(r.k) SET p.message = CONCAT(LEFT(p.message, r.keep), UNHEX(r.records))
		WHERE LEAST(LENGTH(p.message), r.keep) + LENGTH(r.records) + 16384 < @@max_allowed_packet`,
		list(writes, func(w store.HistoryWrite) []any { return []any{w.Key.Hex(), w.Keep, hex.EncodeToString(w.Records)} }))

	return err
}

const (
	never = `'9999-12-31 23:59:59'` // store.Never

	// isBlocking holds for a dead letter p that blocks its ordering key.
	isBlocking = `p.not_before = ` + never
)

// Block marks dead letters.
func (Engine) Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	_, err := tx.Exec(ctx, `UPDATE {keys} STRAIGHT_JOIN {payloads} AS p ON p.key = UNHEX(r.k) SET p.not_before = `+never+` WHERE p.dead_at IS NOT NULL`, keyList(keys))

	return err
}
