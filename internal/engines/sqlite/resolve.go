package sqlite

import (
	"context"
	"encoding/hex"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// This file has the statements that record why messages fail, and that let operators resolve them.

// WriteHistories writes history records to the end of stored messages. It joins them in hexadecimal, because SQLite can
// only concatenate text.
func (Engine) WriteHistories(ctx context.Context, tx *store.Tx, writes []queue.HistoryWrite) error {
	return tx.Run(ctx,
		`UPDATE {payloads} AS p SET message = unhex(hex(substr(p.message, 1, CAST({1} AS INTEGER))) || ({2}))
		FROM json_each(?1) AS r WHERE p.key = unhex({0})`,
		list(writes, func(w queue.HistoryWrite) []string {
			return []string{w.Key.Hex(), strconv.Itoa(w.Keep), hex.EncodeToString(w.Records)}
		}))
}

const (
	never = `253402300799000` // store.Never

	// isBlocking is true for a dead letter p that blocks its ordering key.
	isBlocking = `p.not_before = ` + never
)

// Block makes dead letters block their ordering keys: the keys' other messages then do not become due.
func (Engine) Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.Run(ctx, `UPDATE {payloads} SET not_before = `+never+` WHERE key {in_list} AND dead_at IS NOT NULL`,
		keyList(keys))
}

// LockUnleased returns the messages without a running lease. It needs no lock, because SQLite has only one writer.
func (Engine) LockUnleased(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Keys, error) {
	return tx.Keys(ctx, `SELECT key FROM {payloads} WHERE key {in_list} AND (owner IS NULL OR due_at <= {now})`,
		keyList(keys))
}

// HasMessage reports whether a message is stored. It needs no lock, because SQLite has only one writer.
func (Engine) HasMessage(ctx context.Context, tx *store.Tx, key identity.Key, _ bool) (bool, error) {
	return store.Get[bool](ctx, tx, `SELECT true FROM {payloads} WHERE key = ?1`, key[:])
}

// Abandon deletes messages, and records their events as processed.
func (Engine) Abandon(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.ExecEach(ctx, []string{deleteMessages, recordFinished}, keyList(keys))
}

// DeleteResults deletes the events' outputs, and the saved results of their external calls (see [store.Step]).
func (Engine) DeleteResults(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.ExecEach(ctx, []string{deletePublished, `DELETE FROM {steps} WHERE key {in_list}`}, keyList(keys))
}

// ReplaceMessage overwrites a stored message with data, which is an encoded message.
func (Engine) ReplaceMessage(ctx context.Context, tx *store.Tx, key identity.Key, data []byte) error {
	return tx.Run(ctx, `UPDATE {payloads} SET message = ?2 WHERE key = ?1`, key[:], data)
}

// ScanDeadLetters returns a page of dead letters, newest first. It reads their messages only if there is a text to
// find.
func (Engine) ScanDeadLetters(
	ctx context.Context, tx *store.Tx, after store.Position, limit int, text []byte,
) ([]operator.Candidate, error) {
	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT dead_at * 1000, seq, key, COALESCE(last_error, ''),
			CASE WHEN ?4 = '' THEN 0 ELSE length(message) END,
			CASE WHEN ?4 = '' THEN true ELSE instr(message, unhex(?4)) > 0 END
		FROM {payloads} WHERE dead_at IS NOT NULL AND (dead_at, seq) < (?1 / 1000, ?2)
		ORDER BY dead_at DESC, seq DESC LIMIT ?3`,
		int64(after.At), after.Seq, limit, hex.EncodeToString(text))
}

// KeepSteps saves steps of several events, and skips the steps that exist. Without WHERE true, SQLite would parse the
// ON of ON CONFLICT as part of a join.
func (Engine) KeepSteps(ctx context.Context, tx *store.Tx, steps []operator.EventStep) error {
	return tx.Run(ctx, `INSERT INTO {steps} (key, step, result, made_at)
		SELECT unhex({0}), {1}, unhex({2}), {now} FROM json_each(?1) AS r WHERE true
		ON CONFLICT (key, step) DO NOTHING`,
		list(steps, func(s operator.EventStep) []string {
			return []string{s.Key.Hex(), s.Name, hex.EncodeToString(s.Result)}
		}))
}

// StepsWithPrefix returns the events' steps whose names begin with prefix.
func (Engine) StepsWithPrefix(
	ctx context.Context, tx *store.Tx, keys []identity.Key, prefix string,
) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep,
		`SELECT key, step, result FROM {steps} WHERE key {in_list} AND instr(step, ?2) = 1`, keyList(keys), prefix)
}
