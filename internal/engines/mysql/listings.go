package mysql

import (
	"context"
	"database/sql"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements with which operators list events. Page and NewestUnfinished return only positions. A
// position has three columns: a time, a number (usually the seq) and the key. A listing selects 0 for a column by which
// it is not ordered. The other statements read the details for the keys of a page.

// Page returns the positions of a listing that come after the given position. The comparisons are spelled out, because
// MySQL uses no index to compare several columns at once.
func (Engine) Page(
	ctx context.Context, tx *store.Tx, l operator.Listing, after store.Position, limit int,
) (page []store.Position, err error) {
	switch l {
	case operator.Unprocessed:
		return store.Rows(ctx, tx, store.ScanPosition, `SELECT `+micros("l.received_at")+`, 0, l.key FROM {ledger} AS l
			WHERE l.processed_at IS NULL AND l.received_at >= `+timeArgument+
			` AND (l.received_at > `+timeArgument+` OR l.key > ?)
				AND (SELECT p.dead_at FROM {payloads} AS p WHERE p.key = l.key) IS NULL
			ORDER BY l.received_at, l.key LIMIT ?`, int64(after.At), int64(after.At), after.Key[:], limit)
	case operator.Unpublished:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT 0, 0, l.key FROM {payloads} AS p JOIN {ledger} AS l ON l.key = p.key
			WHERE p.dead_at IS NULL AND l.processed_at IS NOT NULL AND l.key > ? ORDER BY l.key LIMIT ?`,
			after.Key[:], limit)
	case operator.BlockingDeadLetters:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT 0, p.ordering_key, p.key FROM {payloads} AS p FORCE INDEX (blocking)
			WHERE `+isBlocking+` AND p.ordering_key > ? ORDER BY p.ordering_key LIMIT ?`, after.Seq, limit)
	case operator.DeadLetters:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT `+micros("p.dead_at")+`, p.seq, p.key FROM {payloads} AS p
			WHERE p.dead_at >= `+timeArgument+` AND (p.dead_at > `+timeArgument+` OR p.seq > ?)
			ORDER BY p.dead_at, p.seq LIMIT ?`, int64(after.At), int64(after.At), after.Seq, limit)
	case operator.NewestDeadLetters:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT `+micros("p.dead_at")+`, p.seq, p.key FROM {payloads} AS p
			WHERE p.dead_at <= `+timeArgument+` AND (p.dead_at < `+timeArgument+` OR p.seq < ?)
			ORDER BY p.dead_at DESC, p.seq DESC LIMIT ?`, int64(after.At), int64(after.At), after.Seq, limit)
	default: // operator.All
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT 0, 0, l.key FROM {ledger} AS l WHERE l.key > ? ORDER BY l.key LIMIT ?`,
			after.Key[:], limit)
	}
}

// NewestUnfinished returns a page of unfinished messages, newest first. It reads the index of dead letters. Its entries
// without dead_at are the unfinished messages, in the order of the primary key.
func (Engine) NewestUnfinished(ctx context.Context, tx *store.Tx, before int64, limit int) ([]store.Position, error) {
	return store.Rows(ctx, tx, store.ScanPosition, `SELECT 0, p.seq, p.key FROM {payloads} AS p FORCE INDEX (dead)
		WHERE p.dead_at IS NULL AND p.seq < ? ORDER BY p.dead_at DESC, p.seq DESC LIMIT ?`, before, limit)
}

// Entries returns what is on record about events. It includes their stored messages if messages is set.
func (Engine) Entries(
	ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool,
) (entries []operator.Entry, err error) {
	err = withStreaming(ctx, tx, func() (err error) {
		entries, err = readEntries(ctx, tx, keys, messages)

		return err
	})

	return entries, err
}

func readEntries(ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool) ([]operator.Entry, error) {
	return store.Rows(ctx, tx, operator.ScanEntry, `SELECT l.key, l.consumer, l.source, l.event_id, l.event_type,
			(p.owner IS NOT NULL AND p.due_at > {now}) IS TRUE, `+attempted+` IS TRUE,
			`+micros("l.received_at")+`, `+micros("l.processed_at")+`,
			`+micros(nextAttempt)+`, `+micros("p.dead_at")+`,
			COALESCE(p.attempts, 0), COALESCE(p.rejected, false), COALESCE(p.last_error, ''),
			COALESCE(`+isBlocking+`, false), p.key IS NOT NULL, CASE WHEN ? THEN p.message END
		FROM {keys} STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k)
		LEFT JOIN {payloads} AS p ON p.key = l.key`,
		messages, keyList(keys))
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
		`SELECT p.key, LEFT(p.message, ?)
		FROM {keys} STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)`,
		size, keyList(keys))
}

// MessageSizes returns the lengths of encoded messages.
func (Engine) MessageSizes(ctx context.Context, tx *store.Tx, keys []identity.Key) ([]operator.MessageSize, error) {
	return store.Rows(ctx, tx, operator.ScanMessageSize,
		`SELECT p.key, LENGTH(p.message)
		FROM {keys} STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)`, keyList(keys))
}

// CountBehind counts the unfinished messages of each message's ordering key. It needs a query per key, because a
// derived table with a limit cannot refer to an outer row.
func (Engine) CountBehind(
	ctx context.Context, tx *store.Tx, keys []identity.Key, limit int,
) ([]operator.Blockage, error) {
	blockages, err := store.Rows(ctx, tx, operator.ScanBlockage,
		`SELECT p.key, COALESCE(p.ordering_key, 0), 0 FROM {keys}
			STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)`, keyList(keys))
	if err != nil || len(blockages) == 0 {
		return nil, err
	}

	const count = `SELECT ?, COUNT(*) FROM (SELECT 1 FROM {payloads} AS p FORCE INDEX (key_order)
		WHERE p.ordering_key = ? AND p.dead_at IS NULL LIMIT ?) AS behind`

	var args []any
	for i, b := range blockages {
		args = append(args, i, int64(b.OrderingKey), limit)
	}

	return blockages, tx.Each(ctx, func(rows *sql.Rows) error {
		var i, behind int64

		err := rows.Scan(&i, &behind)
		blockages[i].Behind = behind

		return err
	}, count+strings.Repeat(" UNION ALL "+count, len(blockages)-1), args...)
}
