package sqlite

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements with which operators list events. Page and NewestUnfinished return only positions. A
// position has three columns: a time, a number (usually the seq) and the key. A listing selects 0 for a column by which
// it is not ordered. The other statements read the details for the keys of a page.

// Page returns the positions of a listing that come after the given position.
func (Engine) Page(
	ctx context.Context, tx *store.Tx, l operator.Listing, after store.Position, limit int,
) (page []store.Position, err error) {
	switch l {
	case operator.Unprocessed:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT {ms:received_at} * 1000, 0, key FROM {ledger} AS l WHERE processed_at IS NULL
			AND (received_at, key) > (`+secondArgumentAsTime+`, ?1)
			AND (SELECT p.dead_at FROM {payloads} AS p WHERE p.key = l.key) IS NULL
			ORDER BY received_at, key LIMIT ?3`, after.Key[:], int64(after.At), limit)
	case operator.Unpublished:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT 0, 0, l.key FROM {payloads} AS p JOIN {ledger} AS l ON l.key = p.key
			WHERE p.dead_at IS NULL AND l.processed_at IS NOT NULL AND l.key > ?1 ORDER BY l.key LIMIT ?2`,
			after.Key[:], limit)
	case operator.BlockingDeadLetters:
		return store.Rows(ctx, tx, store.ScanPosition, `SELECT 0, p.ordering_key, p.key FROM {payloads} AS p
			WHERE `+isBlocking+` AND p.ordering_key > ?1 ORDER BY p.ordering_key LIMIT ?2`, after.Seq, limit)
	case operator.DeadLetters:
		return store.Rows(ctx, tx, store.ScanPosition, `SELECT dead_at * 1000, seq, key FROM {payloads}
			WHERE dead_at IS NOT NULL AND (dead_at, seq) > (?1 / 1000, ?2) ORDER BY dead_at, seq LIMIT ?3`,
			int64(after.At), after.Seq, limit)
	case operator.NewestDeadLetters:
		return store.Rows(ctx, tx, store.ScanPosition, `SELECT dead_at * 1000, seq, key FROM {payloads}
			WHERE dead_at IS NOT NULL AND (dead_at, seq) < (?1 / 1000, ?2) ORDER BY dead_at DESC, seq DESC LIMIT ?3`,
			int64(after.At), after.Seq, limit)
	default: // operator.All
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT 0, 0, key FROM {ledger} WHERE key > ?1 ORDER BY key LIMIT ?2`,
			after.Key[:], limit)
	}
}

// NewestUnfinished returns a page of unfinished messages, newest first. It sorts the messages of the two indexes that
// have no dead letters.
func (Engine) NewestUnfinished(ctx context.Context, tx *store.Tx, before int64, limit int) ([]store.Position, error) {
	return store.Rows(ctx, tx, store.ScanPosition, `SELECT 0, seq, key FROM {payloads} WHERE seq IN (
			SELECT seq FROM {payloads} INDEXED BY {:due} WHERE due_at IS NOT NULL AND seq < ?1
			UNION SELECT seq FROM {payloads} INDEXED BY {:ordering}
			WHERE ordering_key IS NOT NULL AND dead_at IS NULL AND seq < ?1
			ORDER BY seq DESC LIMIT ?2)
		ORDER BY seq DESC`, before, limit)
}

// Entries returns what is on record about events. It includes their stored messages if messages is set.
func (Engine) Entries(
	ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool,
) (entries []operator.Entry, err error) {
	return store.Rows(ctx, tx, operator.ScanEntry, `SELECT l.key, l.consumer, l.source, l.event_id, l.event_type,
			(p.owner IS NOT NULL AND p.due_at > {now}) IS TRUE, `+attempted+` IS TRUE,
			{ms:received_at} * 1000, {ms:processed_at} * 1000,
			`+nextAttempt+` * 1000, p.dead_at * 1000, COALESCE(p.attempts, 0),
			COALESCE(p.rejected, false), COALESCE(p.last_error, ''),
			COALESCE(`+isBlocking+`, false), p.key IS NOT NULL, CASE WHEN ?2 THEN p.message END
		FROM {ledger} AS l LEFT JOIN {payloads} AS p ON p.key = l.key WHERE l.key {in_list}`, keyList(keys), messages)
}

// nextAttempt is the earliest time of the next attempt at a message p. If p waits for its ordering key, only a delay
// gives it such a time.
const nextAttempt = `CASE WHEN p.owner IS NULL
	THEN COALESCE(p.due_at, CASE WHEN p.dead_at IS NULL AND p.not_before > {now} THEN p.not_before END) END`

// attempted is true for a message p that has had an attempt that counts. It is also true while p waits for a delay
// after an attempt that did not count (see queue.Postponed).
const attempted = `(p.attempts > 0 OR p.last_error IS NOT NULL AND COALESCE(p.due_at, p.not_before) > {now})`

// Heads returns the first size bytes of each message.
func (Engine) Heads(ctx context.Context, tx *store.Tx, keys []identity.Key, size int) ([]operator.Head, error) {
	return store.Rows(ctx, tx, operator.ScanHead,
		`SELECT key, substr(message, 1, ?2) FROM {payloads} WHERE key {in_list}`,
		keyList(keys), size)
}

// MessageSizes returns the lengths of encoded messages.
func (Engine) MessageSizes(ctx context.Context, tx *store.Tx, keys []identity.Key) ([]operator.MessageSize, error) {
	return store.Rows(ctx, tx, operator.ScanMessageSize,
		`SELECT key, length(message) FROM {payloads} WHERE key {in_list}`, keyList(keys))
}

// CountBehind counts the unfinished messages of each message's ordering key, up to limit.
func (Engine) CountBehind(
	ctx context.Context, tx *store.Tx, keys []identity.Key, limit int,
) ([]operator.Blockage, error) {
	return store.Rows(ctx, tx, operator.ScanBlockage,
		`SELECT d.key, COALESCE(d.ordering_key, 0), (SELECT count(*) FROM (
			SELECT 1 FROM {payloads} AS p INDEXED BY {:ordering}
			WHERE p.ordering_key = d.ordering_key AND p.dead_at IS NULL LIMIT ?2))
		FROM {payloads} AS d WHERE d.key {in_list}`, keyList(keys), limit)
}
