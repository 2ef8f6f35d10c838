package postgres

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

// WriteHistories writes history records to the end of stored messages. It finds each message's arguments by the
// position of its key. LEAST is needed because, before PostgreSQL 14, substring allocates the requested length for a
// compressed value, however short the value is.
func (Engine) WriteHistories(ctx context.Context, tx *store.Tx, writes []queue.HistoryWrite) error {
	return tx.Run(ctx,
		`UPDATE {payloads}
		SET message = substring(message FOR LEAST(($2::int[])[array_position($1::uuid[], key)], octet_length(message)))
			|| decode(($3::text[])[array_position($1::uuid[], key)], 'hex') WHERE key = ANY($1::uuid[])`,
		columnArrays(writes, 3, func(w queue.HistoryWrite) []string {
			return []string{w.Key.String(), strconv.Itoa(w.Keep), hex.EncodeToString(w.Records)}
		})...)
}

const (
	never = `'9999-12-31 23:59:59+00'` // store.Never

	// isBlocking is true for a dead letter p that blocks its ordering key.
	isBlocking = `p.not_before = ` + never
)

// Block makes dead letters block their ordering keys: the keys' other messages then do not become due.
func (Engine) Block(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.Run(ctx,
		`UPDATE {payloads} SET not_before = `+never+` WHERE key = ANY($1::uuid[]) AND (dead_at IS NOT NULL) IS TRUE`,
		keyList(keys))
}

// LockUnleased locks the messages that have no running lease. It does not wait for handlers.
func (Engine) LockUnleased(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Keys, error) {
	return tx.Keys(ctx, `SELECT uuid_send(key) FROM {payloads}
		WHERE key = ANY($1::uuid[]) AND (owner IS NULL OR due_at <= now()) FOR UPDATE SKIP LOCKED`, keyList(keys))
}

// HasMessage reports whether a message is stored.
func (Engine) HasMessage(ctx context.Context, tx *store.Tx, key identity.Key, lock bool) (bool, error) {
	query := `SELECT true FROM {payloads} WHERE key = $1`
	if lock {
		query += ` FOR UPDATE`
	}

	return store.Get[bool](ctx, tx, query, key.String())
}

// Abandon deletes messages, and records their events as processed.
func (Engine) Abandon(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.Run(ctx, `WITH gone AS (DELETE FROM {payloads} WHERE key = ANY($1::uuid[]))
		UPDATE {ledger} SET processed_at = now() WHERE key = ANY($1::uuid[]) AND {unprocessed}`, keyList(keys))
}

// DeleteResults deletes the events' outputs, and the saved results of their external calls (see [store.Step]).
func (Engine) DeleteResults(ctx context.Context, tx *store.Tx, keys []identity.Key) error {
	return tx.Run(ctx,
		`WITH steps AS (DELETE FROM {steps} WHERE key = ANY($1::uuid[]))
		DELETE FROM {outputs} WHERE key = ANY($1::uuid[])`,
		keyList(keys))
}

// ReplaceMessage overwrites a stored message with data, which is an encoded message.
func (Engine) ReplaceMessage(ctx context.Context, tx *store.Tx, key identity.Key, data []byte) error {
	return tx.Run(ctx, `UPDATE {payloads} SET message = $2 WHERE key = $1`, key.String(), data)
}

// ScanDeadLetters returns a page of dead letters, newest first. It reads their messages only if there is a text to
// find.
func (Engine) ScanDeadLetters(
	ctx context.Context, tx *store.Tx, after store.Position, limit int, text []byte,
) ([]operator.Candidate, error) {
	return store.Rows(ctx, tx, operator.ScanCandidate,
		`SELECT (extract(epoch FROM dead_at) * 1000000)::bigint, seq, key, COALESCE(last_error, ''),
			CASE WHEN $4::text = '' THEN 0 ELSE octet_length(message) END,
			CASE WHEN $4::text = '' THEN true ELSE position(decode($4::text, 'hex') IN message) > 0 END
		FROM {payloads} AS p WHERE dead_at IS NOT NULL AND (dead_at, seq) < (`+timeFromMicros("$1")+`, $2::bigint)
		ORDER BY p.dead_at DESC, p.seq DESC LIMIT $3`,
		int64(after.At), after.Seq, limit, hex.EncodeToString(text))
}

// KeepSteps keeps steps of several events.
func (Engine) KeepSteps(ctx context.Context, tx *store.Tx, steps []operator.EventStep) error {
	return tx.Run(ctx, `INSERT INTO {steps} (key, step, result)
		SELECT s.key, s.step, decode(s.result, 'hex')
		FROM unnest($1::uuid[], $2::text[], $3::text[]) AS s (key, step, result)
		ON CONFLICT DO NOTHING`,
		columnArrays(steps, 3, func(s operator.EventStep) []string {
			return []string{s.Key.String(), s.Name, hex.EncodeToString(s.Result)}
		})...)
}

// StepsWithPrefix returns the events' steps whose names begin with prefix.
func (Engine) StepsWithPrefix(
	ctx context.Context, tx *store.Tx, keys []identity.Key, prefix string,
) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep,
		`SELECT key, step, result FROM {steps} WHERE key = ANY($1::uuid[]) AND (step LIKE $2::text) IS TRUE`,
		keyList(keys), prefix+"%")
}
