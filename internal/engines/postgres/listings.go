package postgres

import (
	"context"
	"strconv"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements with which operators list events. Page and NewestUnfinished return only positions. A
// position has three columns: a time, a number (usually the seq) and the key. A listing selects 0 for a column by which
// it is not ordered. The other statements read the details for the keys of a page.

// Page returns the positions of a listing that come after the given position. ORDER BY qualifies its columns, because a
// bare name would refer to the result column of that name.
func (Engine) Page(
	ctx context.Context, tx *store.Tx, l operator.Listing, after store.Position, limit int,
) (page []store.Position, err error) {
	switch l {
	case operator.Unprocessed:
		return store.Rows(ctx, tx, store.ScanPosition, unprocessed, int64(after.At), after.Key.String(), limit)
	case operator.Unpublished:
		return store.Rows(ctx, tx, store.ScanPosition,
			`WITH due AS MATERIALIZED (SELECT p.key FROM {payloads} AS p WHERE p.due_at IS NOT NULL
				UNION ALL SELECT p.key FROM {payloads} AS p
				WHERE p.ordering_key IS NOT NULL AND p.dead_at IS NULL AND p.due_at IS NULL)
			SELECT 0, 0, due.key FROM due WHERE due.key > $1::uuid
				AND (SELECT l.processed_at FROM {ledger} AS l WHERE l.key = due.key) IS NOT NULL
			ORDER BY due.key LIMIT $2`,
			after.Key.String(), limit)
	case operator.BlockingDeadLetters:
		return store.Rows(ctx, tx, store.ScanPosition, `SELECT 0, p.ordering_key, p.key FROM {payloads} AS p
			WHERE `+isBlocking+` AND p.ordering_key > $1::bigint ORDER BY p.ordering_key LIMIT $2`, after.Seq, limit)
	case operator.DeadLetters:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT (extract(epoch FROM dead_at) * 1000000)::bigint, seq, key FROM {payloads} AS p
			WHERE dead_at IS NOT NULL AND (dead_at, seq) > (`+timeFromMicros("$1")+`, $2::bigint)
			ORDER BY p.dead_at, p.seq LIMIT $3`, int64(after.At), after.Seq, limit)
	case operator.NewestDeadLetters:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT (extract(epoch FROM dead_at) * 1000000)::bigint, seq, key FROM {payloads} AS p
			WHERE dead_at IS NOT NULL AND (dead_at, seq) < (`+timeFromMicros("$1")+`, $2::bigint)
			ORDER BY p.dead_at DESC, p.seq DESC LIMIT $3`, int64(after.At), after.Seq, limit)
	default: // operator.All
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT 0, 0, key FROM {ledger} AS l WHERE key > $1::uuid ORDER BY l.key LIMIT $2`,
			after.Key.String(), limit)
	}
}

// unprocessed lists unprocessed events, except dead letters. It chooses between two ways, and the column sorts of the
// CTE plan has the choice:
//   - Normally it reads the ledger's index of unprocessed events, and skips the dead letters.
//   - All dead letters may come first in that index. So with over 5,000 dead letters and at most 5,000 other messages,
//     it finds these messages in the indexes without dead letters (the CTEs unfinished and found), and sorts them.
var unprocessed = `WITH unfinished AS MATERIALIZED (
		(SELECT p.key FROM {payloads} AS p WHERE p.due_at IS NOT NULL ORDER BY p.queue, p.due_at, p.seq LIMIT 5001)
		UNION ALL
		(SELECT p.key FROM {payloads} AS p WHERE p.ordering_key IS NOT NULL AND p.dead_at IS NULL AND p.due_at IS NULL
			ORDER BY p.ordering_key, p.seq LIMIT 5001)
	), plan AS MATERIALIZED (
		SELECT count(*) <= 5000 AND (SELECT count(*) > 5000 FROM (
			SELECT p.key FROM {payloads} AS p WHERE p.dead_at IS NOT NULL
			ORDER BY p.dead_at, p.seq LIMIT 5001) AS d) AS sorts FROM unfinished
	), found AS MATERIALIZED (
		SELECT l.* FROM {ledger} AS l WHERE l.key = ANY(ARRAY(SELECT key FROM unfinished))
	)
	(` + unprocessedIn("found") + `) UNION ALL (` + unprocessedIn("{ledger}") + `)`

// unprocessedIn returns one of the two branches of unprocessed. Only one branch yields rows: the branch for the CTE
// "found" if plan.sorts is true, and otherwise the branch for the ledger.
func unprocessedIn(table string) string {
	return `SELECT (extract(epoch FROM l.received_at) * 1000000)::bigint, 0, l.key FROM ` + table + ` AS l
		WHERE l.processed_at IS NULL AND (l.received_at, l.key) > (` + timeFromMicros("$1") + `, $2::uuid)
			AND (SELECT p.dead_at FROM {payloads} AS p WHERE p.key = l.key) IS NULL
			AND (SELECT sorts FROM plan) = ` + strconv.FormatBool(table == "found") + `
		ORDER BY l.received_at, l.key LIMIT $3`
}

// NewestUnfinished returns a page of unfinished messages, newest first. It sorts the messages of the two indexes that
// have no dead letters. The inner ORDER BY clauses select these indexes.
func (Engine) NewestUnfinished(ctx context.Context, tx *store.Tx, before int64, limit int) ([]store.Position, error) {
	return store.Rows(ctx, tx, store.ScanPosition, `WITH due AS MATERIALIZED (
			SELECT p.seq, p.key FROM {payloads} AS p WHERE p.due_at IS NOT NULL ORDER BY p.queue, p.due_at, p.seq
		), behind AS MATERIALIZED (
			SELECT p.seq, p.key FROM {payloads} AS p
			WHERE p.ordering_key IS NOT NULL AND p.dead_at IS NULL AND (p.due_at IS NULL) IS TRUE
			ORDER BY p.ordering_key, p.seq
		)
		SELECT 0, m.seq, m.key FROM (TABLE due UNION ALL TABLE behind) AS m WHERE m.seq < $1::bigint
		ORDER BY m.seq DESC LIMIT $2`,
		before, limit)
}

// Entries returns what is on record about events. It includes their stored messages if messages is set.
func (Engine) Entries(
	ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool,
) (entries []operator.Entry, err error) {
	return store.Rows(ctx, tx, operator.ScanEntry, `SELECT l.key, l.consumer, l.source, l.event_id, l.event_type,
			(p.owner IS NOT NULL AND p.due_at > now()) IS TRUE, `+attempted+` IS TRUE,
			(extract(epoch FROM l.received_at) * 1000000)::bigint,
			(extract(epoch FROM l.processed_at) * 1000000)::bigint,
			(extract(epoch FROM `+nextAttempt+`) * 1000000)::bigint,
			(extract(epoch FROM p.dead_at) * 1000000)::bigint,
			COALESCE(p.attempts, 0), COALESCE(p.rejected, false), COALESCE(p.last_error, ''),
			COALESCE(`+isBlocking+`, false), p.key IS NOT NULL, CASE WHEN $2 THEN p.message END
		FROM {ledger} AS l LEFT JOIN {payloads} AS p ON p.key = l.key WHERE l.key = ANY($1::uuid[])`,
		keyList(keys), messages)
}

// nextAttempt is the earliest time of the next attempt at a message p. If p waits for its ordering key, only a delay
// gives it such a time.
const nextAttempt = `CASE WHEN p.owner IS NULL
	THEN COALESCE(p.due_at, CASE WHEN p.dead_at IS NULL AND p.not_before > now() THEN p.not_before END) END`

// attempted is true for a message p that has had an attempt that counts. It is also true while p waits for a delay
// after an attempt that did not count (see queue.Postponed).
const attempted = `(p.attempts > 0 OR p.last_error IS NOT NULL AND COALESCE(p.due_at, p.not_before) > now())`

// Heads returns the first size bytes of each message. The server reads only the first chunks of a large value.
func (Engine) Heads(ctx context.Context, tx *store.Tx, keys []identity.Key, size int) ([]operator.Head, error) {
	return store.Rows(ctx, tx, operator.ScanHead,
		`SELECT key, substring(message FOR $2::int) FROM {payloads} WHERE key = ANY($1::uuid[])`, keyList(keys), size)
}

// MessageSizes returns the lengths of encoded messages.
func (Engine) MessageSizes(ctx context.Context, tx *store.Tx, keys []identity.Key) ([]operator.MessageSize, error) {
	return store.Rows(ctx, tx, operator.ScanMessageSize,
		`SELECT key, octet_length(message) FROM {payloads} WHERE key = ANY($1::uuid[])`, keyList(keys))
}

// CountBehind counts the unfinished messages of each message's ordering key, up to limit.
func (Engine) CountBehind(
	ctx context.Context, tx *store.Tx, keys []identity.Key, limit int,
) ([]operator.Blockage, error) {
	return store.Rows(ctx, tx, operator.ScanBlockage,
		`SELECT d.key, COALESCE(d.ordering_key, 0), (SELECT count(*) FROM (
			SELECT FROM {payloads} AS p WHERE p.ordering_key = d.ordering_key AND p.dead_at IS NULL
			ORDER BY p.seq LIMIT $2) AS behind)
		FROM {payloads} AS d WHERE d.key = ANY($1::uuid[])`, keyList(keys), limit)
}
