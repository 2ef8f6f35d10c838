package mysql

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/hex"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// OrderingKeys returns the ordering keys of stored messages.
func (Engine) OrderingKeys(
	ctx context.Context, tx *store.Tx, keys []identity.Key,
) (order []store.OrderingKey, err error) {
	return store.Rows(ctx, tx, store.ScanValue[store.OrderingKey],
		`SELECT DISTINCT p.ordering_key FROM {keys}
			STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)
			WHERE p.ordering_key IS NOT NULL`,
		keyList(keys))
}

// Requeue makes dead letters and waiting retries due. It assigns dead_at last, because the other assignments read its
// old value.
func (Engine) Requeue(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Keys, error) {
	return lockIdle(ctx, tx, `p.dead_at IS NOT NULL OR p.owner IS NULL AND p.due_at > {now}
			OR p.due_at IS NULL AND p.last_error IS NOT NULL AND p.not_before > {now}`, keys, nil,
		`UPDATE {keys} STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)
		SET p.rejected = false, p.not_before = NULL,
			p.attempts = CASE WHEN p.dead_at IS NULL THEN p.attempts ELSE 0 END,
			p.requeued = p.dead_at IS NOT NULL AND p.ordering_key IS NOT NULL OR p.requeued,
			p.due_at = CASE WHEN p.ordering_key IS NULL OR p.due_at IS NOT NULL THEN {now} END, p.dead_at = NULL`)
}

// Discard deletes the messages of dead letters.
func (Engine) Discard(ctx context.Context, tx *store.Tx, keys []identity.Key, before store.Time) (store.Keys, error) {
	return lockIdle(ctx, tx, `p.dead_at < `+moment, keys, []any{int64(before)}, deleteMessages, recordFinished)
}

// lockIdle locks the messages that meet a condition, and then runs statements with their keys. The condition must
// exclude leased messages. InnoDB locks a row before it tests the condition, so lockIdle first filters without locks.
// Otherwise it would wait for running handlers.
func lockIdle(
	ctx context.Context, tx *store.Tx, condition string, keys []identity.Key, args []any, then ...string,
) (store.Keys, error) {
	find := `SELECT p.key FROM {keys} STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)
		WHERE ` + condition

	idle, err := tx.Keys(ctx, find, append([]any{keyList(keys)}, args...)...)
	if err != nil || len(idle) == 0 {
		return nil, err
	}

	return lockAndRun(ctx, tx, find+` FOR UPDATE`, append([]any{sortedKeyList(idle)}, args...), then...)
}

// Pause writes a row for the consumer to the upkeep table. The row has an owner, so Duties does not list it. REPLACE
// needs the DELETE privilege, so a user who could not resume the consumer cannot pause it either.
func (Engine) Pause(ctx context.Context, tx *store.Tx, consumer, record string) error {
	return tx.Run(ctx,
		`REPLACE INTO {upkeep} (duty, owner, last_error) VALUES (CONCAT('pause ', ?), REPEAT(X'00', 16), ?)`,
		consumer, record)
}

const paused = `SELECT SUBSTRING(duty, 7) FROM {upkeep} WHERE duty LIKE 'pause %' ORDER BY duty`

// Paused returns the paused consumers. The upkeep table that it reads is small.
func (Engine) Paused(ctx context.Context, tx *store.Tx) (consumers []string, err error) {
	return store.Rows(ctx, tx, store.ScanValue[string], paused)
}

// Steps returns the saved results of an event's external calls (see [store.Step]), oldest first.
func (Engine) Steps(ctx context.Context, tx *store.Tx, key identity.Key) (steps []store.Step, err error) {
	return store.Rows(ctx, tx, store.ScanStep,
		`SELECT s.step, s.result FROM {steps} AS s WHERE s.key = ? ORDER BY s.made_at`, key[:])
}

// KeepStep keeps the first result of a step.
func (e Engine) KeepStep(ctx context.Context, tx *store.Tx, key identity.Key, step string, result []byte) error {
	return e.insertStep(ctx, tx, result, `INSERT INTO {steps} ("key", step, result) VALUES (?, ?, ?)`,
		key[:], step, result)
}

// insertStep runs a statement that inserts a result. It is no error if the step already has a result.
func (e Engine) insertStep(ctx context.Context, tx *store.Tx, result []byte, insert string, args ...any) error {
	if err := e.checkSize(ctx, tx, result); err != nil {
		return err
	}

	if err := tx.Run(ctx, insert, args...); errorNumber(err) != duplicate {
		return err
	}

	return nil
}

// Forget deletes an event's record, message and outputs, and optionally its steps.
func (Engine) Forget(ctx context.Context, tx *store.Tx, key identity.Key, steps bool) (known bool, err error) {
	remove := func(table string) (n int64, err error) {
		return tx.Exec(ctx, `DELETE FROM `+table+` WHERE "key" = ?`, key[:])
	}

	_, err = remove(`{payloads}`)
	if err == nil && steps {
		_, err = remove(`{steps}`)
	}

	if err != nil {
		return false, err
	}

	n, err := remove(`{ledger}`) // waits for a handler, which may store outputs
	if err == nil && n == 1 {
		_, err = remove(`{outputs}`)
	}

	return n == 1, err
}

// Page returns the positions of a listing that come after the given position. The comparisons are spelled out, because
// MySQL uses no index to compare several columns at once.
func (Engine) Page(
	ctx context.Context, tx *store.Tx, l operator.Listing, after store.Position, limit int,
) (page []store.Position, err error) {
	switch l {
	case operator.Unprocessed:
		return store.Rows(ctx, tx, store.ScanPosition, `SELECT `+micros("l.received_at")+`, 0, l.key FROM {ledger} AS l
			WHERE l.processed_at IS NULL AND l.received_at >= `+moment+` AND (l.received_at > `+moment+` OR l.key > ?)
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
			WHERE p.dead_at >= `+moment+` AND (p.dead_at > `+moment+` OR p.seq > ?)
			ORDER BY p.dead_at, p.seq LIMIT ?`, int64(after.At), int64(after.At), after.Seq, limit)
	case operator.NewestDeadLetters:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT `+micros("p.dead_at")+`, p.seq, p.key FROM {payloads} AS p
			WHERE p.dead_at <= `+moment+` AND (p.dead_at < `+moment+` OR p.seq < ?)
			ORDER BY p.dead_at DESC, p.seq DESC LIMIT ?`, int64(after.At), int64(after.At), after.Seq, limit)
	default:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT 0, 0, l.key FROM {ledger} AS l WHERE l.key > ? ORDER BY l.key LIMIT ?`,
			after.Key[:], limit)
	}
}

// Search finds events by id. It reads all rows between the two keys.
func (Engine) Search(
	ctx context.Context, tx *store.Tx, ids [3]string, lowest, highest identity.Key,
) (found []identity.Key, err error) {
	return store.Rows(ctx, tx, store.ScanValue[identity.Key],
		`SELECT l.key FROM {ledger} AS l WHERE l.event_id IN (?, ?, ?) AND l.key BETWEEN ? AND ?`,
		ids[0], ids[1], ids[2], lowest[:], highest[:])
}

// attempted is true for a message p that has had an attempt that counts. It is also true while p waits for a delay
// after an attempt that did not count (see queue.Postponed).
const attempted = `(p.attempts > 0 OR p.last_error IS NOT NULL AND COALESCE(p.due_at, p.not_before) > {now})`

// Entries returns what is on record about events.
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
			`+micros("CASE WHEN p.owner IS NULL THEN p.due_at END")+`, `+micros("p.dead_at")+`,
			COALESCE(p.attempts, 0), COALESCE(p.rejected, false), COALESCE(p.last_error, ''),
			COALESCE(`+isBlocking+`, false), p.key IS NOT NULL, CASE WHEN ? THEN p.message END
		FROM {keys} STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k)
		LEFT JOIN {payloads} AS p ON p.key = l.key`,
		messages, keyList(keys))
}

// countSpan counts the events of one span by consumer. Keys below X'80' begin with a time in milliseconds (12
// hexadecimal digits). The other events are counted by the time of their processing.
var countSpan = `SELECT ?, true, e.consumer, COUNT(*), CAST(CONV(LEFT(HEX(MAX(e.key)), 12), 16, 10) AS SIGNED) * 1000
	FROM (SELECT l.consumer, l.key FROM {ledger} AS l WHERE l.key >= ? AND l.key < ? ORDER BY l.key LIMIT ?) AS e
	GROUP BY e.consumer
	UNION ALL SELECT ?, false, e.consumer, COUNT(*), ` + micros("MAX(e.processed_at)") + `
	FROM (SELECT l.consumer, l.processed_at FROM {ledger} AS l
		WHERE l.key >= X'80' AND l.processed_at >= ` + moment + ` AND l.processed_at < ` + moment + `
		ORDER BY l.processed_at LIMIT ?) AS e
	GROUP BY e.consumer`

// spansPerStatement balances round trips, two for each statement, against the server's temporary tables, four for each
// span.
const spansPerStatement = 10

// Counts counts events by span and consumer. It reads the ledger, which is stored in the order of its keys, and the
// index of processed events.
func (Engine) Counts(
	ctx context.Context, tx *store.Tx, spans []operator.Span, limit int,
) (counts []operator.Count, err error) {
	for first := 0; first < len(spans); first += spansPerStatement {
		chunk := spans[first:min(first+spansPerStatement, len(spans))]

		var args []any

		for i, s := range chunk {
			from := identity.FirstKeyAt(s.From.Time())
			to := identity.FirstKeyAt(s.To.Time())
			args = append(args, first+i, from[:], to[:], limit, first+i, int64(s.From), int64(s.To), limit)
		}

		found, err := store.Rows(ctx, tx, func(rows *sql.Rows, c *operator.Count) error {
			return rows.Scan(&c.Span, &c.Timed, &c.Consumer, &c.Events, &c.Last)
		}, countSpan+strings.Repeat(" UNION ALL "+countSpan, len(chunk)-1), args...)
		if err != nil {
			return nil, err
		}

		counts = append(counts, found...)
	}

	return counts, nil
}

// countable is the start of a subquery for Stats, which appends a test of due_at and a LIMIT. It reads a queue's
// messages in index order, so that the LIMIT also limits the rows that are read.
const countable = `(SELECT p.seq, p.queue, p.due_at, p.dead_at IS NULL AND p.not_before IS NULL AS ages,
		CASE WHEN p.dead_at IS NULL THEN p.not_before END AS delay_ends,
		CASE WHEN p.dead_at IS NOT NULL THEN 'dead' WHEN p.owner IS NOT NULL AND p.due_at > {now} THEN 'leased'
			WHEN ` + attempted + ` THEN 'waiting' ELSE 'received' END AS state
	FROM {payloads} AS p FORCE INDEX (due) WHERE p.queue = ? AND p.due_at `

// Stats counts three groups of messages in each queue: due; leased or waiting for a retry; dead or waiting for their
// turn. Each count stops at the queue's share of the overall limit.
//
// The consumer's name and the age come from the message that was stored first. A delayed message ages from the end of
// its delay. The queues are found one after another, because DISTINCT may read the whole index.
func (Engine) Stats(
	ctx context.Context, tx *store.Tx, limit, leastOfQueue int,
) (counted []operator.ConsumerStats, err error) {
	var queues [][]byte

	for last := []byte{}; ; last = queues[len(queues)-1] {
		next, err := store.Get[[]byte](ctx, tx,
			`SELECT COALESCE(MIN(p.queue), ?) FROM {payloads} AS p WHERE p.queue > ?`,
			last, last)
		if err != nil {
			return nil, err
		}

		if bytes.Equal(next, last) {
			break
		}

		queues = append(queues, next)
	}

	if len(queues) == 0 {
		return nil, nil
	}

	var (
		share = max(limit/len(queues), leastOfQueue)
		kinds []string
		args  = []any{share}
	)

	for _, queue := range queues {
		for _, kind := range []string{`<= {now}`, `> {now}`, `IS NULL`} {
			kinds = append(kinds, countable+kind+` LIMIT ?)`)
			args = append(args, queue, share+1)
		}
	}

	return store.Rows(ctx, tx, operator.ScanConsumer,
		`SELECT l.consumer, SUM(c.received), SUM(c.leased), SUM(c.waiting), SUM(c.dead),
			GREATEST(0,
				COALESCE(MAX(CASE WHEN c.oldest IS NOT NULL
					THEN TIMESTAMPDIFF(MICROSECOND, l.received_at, {now}) END), 0),
				COALESCE(TIMESTAMPDIFF(MICROSECOND, MIN(c.delay_ends), {now}), 0)) DIV 1000, MAX(c.cut)
		FROM (SELECT m.queue, COUNT(CASE WHEN m.state = 'received' THEN 1 END) AS received,
				COUNT(CASE WHEN m.state = 'leased' THEN 1 END) AS leased,
				COUNT(CASE WHEN m.state = 'waiting' THEN 1 END) AS waiting,
				COUNT(CASE WHEN m.state = 'dead' THEN 1 END) AS dead,
				MIN(m.seq) AS lowest, MIN(CASE WHEN m.ages THEN m.seq END) AS oldest, MIN(m.delay_ends) AS delay_ends,
				GREATEST(COUNT(CASE WHEN m.due_at <= {now} THEN 1 END), COUNT(CASE WHEN m.due_at > {now} THEN 1 END),
					COUNT(*) - COUNT(m.due_at)) > ? AS cut
			FROM (`+strings.Join(kinds, " UNION ALL ")+`) AS m GROUP BY m.queue) AS c
		STRAIGHT_JOIN {payloads} AS p FORCE INDEX (PRIMARY) ON p.seq = COALESCE(c.oldest, c.lowest)
			[[AND p.key = (SELECT MIN(twin.key) FROM {payloads} AS twin FORCE INDEX (PRIMARY) WHERE twin.seq = p.seq AND twin.queue = c.queue)]]
		STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = p.key
		GROUP BY l.consumer ORDER BY l.consumer`, args...)
}

// Size returns the catalog's estimate of the tables' size.
func (Engine) Size(ctx context.Context, tx *store.Tx) (s operator.Size, err error) {
	t := tx.Tables
	if isVitess(tx) { // the database behind a keyspace has another name
		t.Ledger.Schema = ""
	}

	s.Bytes, err = store.Get[int64](ctx, tx,
		`SELECT CAST(COALESCE(SUM(t.DATA_LENGTH + t.INDEX_LENGTH), 0) AS SIGNED) FROM information_schema.TABLES AS t
		WHERE t.TABLE_SCHEMA = COALESCE(NULLIF(?, ''), DATABASE()) AND t.TABLE_NAME IN (?, ?, ?, ?)`,
		t.Ledger.Schema, t.Ledger.Name, t.Side("outputs").Name, t.Side("payloads").Name, t.Side("steps").Name)

	return s, err
}

// NewestUnfinished returns a page of unfinished messages, newest first. It reads the index of dead letters. Its entries
// without dead_at are the unfinished messages, in the order of the primary key.
func (Engine) NewestUnfinished(ctx context.Context, tx *store.Tx, before int64, limit int) ([]store.Position, error) {
	return store.Rows(ctx, tx, store.ScanPosition, `SELECT 0, p.seq, p.key FROM {payloads} AS p FORCE INDEX (dead)
		WHERE p.dead_at IS NULL AND p.seq < ? ORDER BY p.dead_at DESC, p.seq DESC LIMIT ?`, before, limit)
}

// ScanMessages tests whether the messages with these keys contain a text.
func (Engine) ScanMessages(
	ctx context.Context, tx *store.Tx, keys []identity.Key, text []byte,
) ([]operator.Candidate, error) {
	test := `0, true`
	args := []any{keyList(keys)}
	if len(text) > 0 {
		test = `LENGTH(p.message), INSTR(p.message, UNHEX(?)) > 0`
		args = []any{hex.EncodeToString(text), args[0]}
	}

	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, p.seq, p.key, COALESCE(p.last_error, ''), `+test+`
		FROM {keys} STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)`, args...)
}

// ScanResults tests whether outputs or steps contain a text. It reads the primary key backwards.
func (Engine) ScanResults(
	ctx context.Context, tx *store.Tx, place operator.Place, before identity.Key, limit int, text []byte,
) ([]operator.Candidate, error) {
	table := "{outputs}"
	data := "t.messages"
	if place == operator.InSteps {
		table = "{steps}"
		data = "t.result"
	}

	return store.Rows(ctx, tx, operator.ScanCandidate,
		`SELECT 0, 0, t.key, '', LENGTH(`+data+`), INSTR(`+data+`, UNHEX(?)) > 0
		FROM `+table+` AS t FORCE INDEX (PRIMARY) WHERE t.key < ? ORDER BY t.key DESC LIMIT ?`,
		hex.EncodeToString(text), before[:], limit)
}

// Heads returns the first size bytes of each message.
func (Engine) Heads(ctx context.Context, tx *store.Tx, keys []identity.Key, size int) ([]operator.Head, error) {
	return store.Rows(ctx, tx, operator.ScanHead,
		`SELECT p.key, LEFT(p.message, ?)
		FROM {keys} STRAIGHT_JOIN {payloads} AS p FORCE INDEX (message_key) ON p.key = UNHEX(r.k)`,
		size, keyList(keys))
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

// CopyStatements returns the statements that read and write a part of the inbox when it is copied between databases.
func (Engine) CopyStatements(part operator.Part) operator.CopyStatements {
	c := copying[part]
	c.Ends = []string{` ON DUPLICATE KEY UPDATE "key" = "key"`}

	return c
}

const (
	writeEvents = `INSERT INTO {ledger}
		("key", received_at, processed_at, consumer, source, event_id, event_type) VALUES `
	asEvent = `(?, ` + moment + `, ` + moment + `, ?, ?, ?, ?)`
)

var readEvents = `SELECT l.key, ` + micros("l.received_at") + `, ` + micros("l.processed_at") +
	`, l.consumer, l.source, l.event_id, l.event_type FROM {ledger} AS l `

var copying = map[operator.Part]operator.CopyStatements{
	operator.ProcessedEvents: {
		Read:  readEvents + `WHERE l.processed_at IS NOT NULL`,
		Write: writeEvents,
		Row:   asEvent,
	},
	operator.UnfinishedEvents: {Read: readEvents + `WHERE l.processed_at IS NULL`, Write: writeEvents, Row: asEvent},
	operator.Outputs: {
		Read:  `SELECT o.key, o.messages, o.stamp, ` + micros("o.waits_since") + `, o.last_error FROM {outputs} AS o`,
		Write: `INSERT INTO {outputs} ("key", messages, stamp, waits_since, last_error) VALUES `,
		Row:   `(?, ?, ?, ` + moment + `, ?)`,
	},
	operator.Steps: {
		Read:  `SELECT s.key, s.step, s.result, ` + micros("s.made_at") + ` FROM {steps} AS s`,
		Write: `INSERT INTO {steps} ("key", step, result, made_at) VALUES `,
		Row:   `(?, ?, ?, ` + moment + `)`,
	},
	// Within an ordering key, the due message comes first, followed by the requeued messages.
	operator.StoredMessages: {
		Read: `SELECT p.key, p.queue, p.ordering_key, ` + micros("p.due_at") + `, p.attempts, ` +
			micros("p.dead_at") + `, p.last_error,
			` + micros("p.not_before") + `, p.rejected, p.message
			FROM {payloads} AS p ORDER BY p.due_at IS NULL, NOT p.requeued, p.seq`,
		Write: `INSERT INTO {payloads}
			("key", queue, ordering_key, due_at, attempts, dead_at, last_error, not_before, rejected, message) VALUES `,
		Row: `(?, ?, ?, ` + moment + `, ?, ` + moment + `, ?, ` + moment + `, ?, ?)`,
	},
}
