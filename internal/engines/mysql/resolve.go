package mysql

import (
	"context"
	"encoding/hex"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// This file has the statements that record why messages fail, and that let operators resolve them.

// WriteHistories writes history records to the end of stored messages. It skips a message whose row, with its other
// columns, would no longer fit into a packet. It allows 16384 bytes for these columns.
func (Engine) WriteHistories(ctx context.Context, tx *store.Tx, writes []queue.HistoryWrite) error {
	return tx.Run(ctx,
		`UPDATE `+listTable(`k CHAR(32) PATH '$[0]', keep INT PATH '$[1]', records MEDIUMTEXT PATH '$[2]'`)+`
		STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)
		SET p.message = CONCAT(LEFT(p.message, r.keep), UNHEX(r.records))
		WHERE LEAST(LENGTH(p.message), r.keep) + LENGTH(r.records) + 16384 < @@max_allowed_packet`,
		list(writes, func(w queue.HistoryWrite) []any {
			return []any{w.Key.Hex(), w.Keep, hex.EncodeToString(w.Records)}
		}))
}

const (
	never = `'9999-12-31 23:59:59'` // store.Never

	// isBlocking is true for a dead letter p that blocks its ordering key.
	isBlocking = `p.not_before = ` + never
)

// Block makes dead letters block their ordering keys: the keys' other messages then do not become due.
func (Engine) Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.Run(ctx, `UPDATE {keys}
		STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)
		SET p.not_before = `+never+` WHERE p.dead_at IS NOT NULL`,
		keyList(keys))
}

// LockUnleased locks the messages that have no running lease. It does not wait for handlers.
func (Engine) LockUnleased(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Keys, error) {
	return tx.Keys(ctx,
		`SELECT p.key FROM {keys} STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)
		WHERE p.owner IS NULL OR p.due_at <= {now} FOR UPDATE SKIP LOCKED`, keyList(keys))
}

// HasMessage reports whether a message is stored, and locks it if lock is set. On sharded tables, tx must have a shard
// key.
func (Engine) HasMessage(ctx context.Context, tx *store.Tx, key identity.Key, lock bool) (bool, error) {
	query := `SELECT true FROM {payloads} WHERE "key" = ?[[ AND shard_key = ?]]`
	if lock {
		query += ` FOR UPDATE`
	}

	return store.Get[bool](ctx, tx, query, routedArgs(tx, key[:])...)
}

// Abandon deletes messages, and records their events as processed.
func (Engine) Abandon(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.ExecEach(ctx, []string{deleteMessages, recordFinished}, keyList(keys))
}

const deleteSteps = `DELETE s FROM {keys} STRAIGHT_JOIN {steps} AS s ON s.key = UNHEX(r.k)`

// DeleteResults deletes the events' outputs, and the saved results of their external calls (see [store.Step]).
func (Engine) DeleteResults(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.ExecEach(ctx, []string{deletePublished, deleteSteps}, keyList(keys))
}

// ReplaceMessage overwrites a stored message with data, which is an encoded message.
func (e Engine) ReplaceMessage(ctx context.Context, tx *store.Tx, key identity.Key, data []byte) error {
	if err := e.checkSize(ctx, tx, data); err != nil {
		return err
	}

	return tx.Run(ctx, `UPDATE {payloads} SET message = ? WHERE "key" = ?`, data, key[:])
}

// ScanDeadLetters returns a page of dead letters, newest first. It reads their messages only if there is a text to
// find.
func (Engine) ScanDeadLetters(
	ctx context.Context, tx *store.Tx, after store.Position, limit int, text []byte,
) ([]operator.Candidate, error) {
	test := `0, true`
	args := []any{}
	if len(text) > 0 {
		test = `LENGTH(p.message), INSTR(p.message, UNHEX(?)) > 0`
		args = []any{hex.EncodeToString(text)}
	}

	return store.Rows(ctx, tx, operator.ScanCandidate,
		`SELECT `+micros("p.dead_at")+`, p.seq, p.key, COALESCE(p.last_error, ''), `+test+`
		FROM {payloads} AS p FORCE INDEX (dead) WHERE p.dead_at <= `+moment+` AND (p.dead_at < `+moment+` OR p.seq < ?)
		ORDER BY p.dead_at DESC, p.seq DESC LIMIT ?`,
		append(args, int64(after.At), int64(after.At), after.Seq, limit)...)
}

// KeepSteps saves steps of several events, with the shard keys of the events' records. It uses INSERT IGNORE, because
// ON DUPLICATE KEY UPDATE would need the privilege to update steps.
func (Engine) KeepSteps(ctx context.Context, tx *store.Tx, steps []operator.EventStep) error {
	return tx.Run(ctx, `INSERT IGNORE INTO {steps} ("key", step, result[[, shard_key]])
		SELECT l.key, UNHEX(r.step), UNHEX(r.result)[[, l.shard_key]]
		FROM `+listTable(`k CHAR(32) PATH '$[0]', step VARCHAR(510) PATH '$[1]', result MEDIUMTEXT PATH '$[2]'`)+`
		STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k)`,
		list(steps, func(s operator.EventStep) []any {
			return []any{s.Key.Hex(), hex.EncodeToString([]byte(s.Name)), hex.EncodeToString(s.Result)}
		}))
}

// StepsWithPrefix returns the events' steps whose names begin with prefix.
func (Engine) StepsWithPrefix(
	ctx context.Context, tx *store.Tx, keys []identity.Key, prefix string,
) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep, `SELECT s.key, s.step, s.result
		FROM {keys} STRAIGHT_JOIN {steps} AS s FORCE INDEX (PRIMARY) ON s.key = UNHEX(r.k)
		WHERE INSTR(s.step, UNHEX(?)) = 1`,
		keyList(keys), hex.EncodeToString([]byte(prefix)))
}
