package sqlite

import (
	"context"
	"database/sql"
	"encoding/hex"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file has the statements of [operator.Statements], and those of [store.Upkeep] from Clock to PurgeSteps.

// OrderingKeys returns the ordering keys of stored messages.
func (Engine) OrderingKeys(
	ctx context.Context, tx *store.Tx, keys []identity.Key,
) (order []store.OrderingKey, err error) {
	return store.Rows(ctx, tx, store.ScanValue[store.OrderingKey],
		`SELECT DISTINCT ordering_key FROM {payloads} WHERE key {in_list} AND ordering_key IS NOT NULL`, keyList(keys))
}

// Requeue makes dead letters and waiting retries due.
func (Engine) Requeue(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Keys, error) {
	return tx.Keys(ctx,
		`UPDATE {payloads} SET dead_at = NULL, rejected = false, not_before = NULL,
			attempts = CASE WHEN dead_at IS NULL THEN attempts ELSE 0 END,
			due_at = CASE WHEN ordering_key IS NULL OR due_at IS NOT NULL THEN {now} END,
			requeued = dead_at IS NOT NULL AND ordering_key IS NOT NULL OR requeued
		WHERE key {in_list} AND (dead_at IS NOT NULL OR owner IS NULL AND due_at > {now}
				OR due_at IS NULL AND last_error IS NOT NULL AND not_before > {now}) RETURNING key`, keyList(keys))
}

// Discard deletes the messages of dead letters.
func (Engine) Discard(ctx context.Context, tx *store.Tx, keys []identity.Key, before store.Time) (store.Keys, error) {
	gone, err := tx.Keys(ctx, `DELETE FROM {payloads} WHERE key {in_list} AND dead_at < ?2 / 1000 RETURNING key`,
		keyList(keys), int64(before))
	if err != nil || len(gone) == 0 {
		return gone, err
	}

	return gone, finishEvents(ctx, tx, gone, nil)
}

// Steps returns the saved results of an event's external calls (see [store.Step]), oldest first.
func (Engine) Steps(ctx context.Context, tx *store.Tx, key identity.Key) (steps []store.Step, err error) {
	return store.Rows(ctx, tx, store.ScanStep,
		`SELECT step, result FROM {steps} WHERE key = ?1 ORDER BY made_at`, key[:])
}

// KeepStep keeps the first result of a step.
func (Engine) KeepStep(ctx context.Context, tx *store.Tx, key identity.Key, step string, result []byte) error {
	return tx.Run(ctx,
		`INSERT INTO {steps} (key, step, result, made_at) VALUES (?1, ?2, ?3, {now})
		ON CONFLICT (key, step) DO NOTHING`,
		key[:], step, result)
}

// Pause keeps a row for a paused consumer in the table of the upkeep. The row has an owner, so Duties does not list it.
func (Engine) Pause(ctx context.Context, tx *store.Tx, consumer, record string) error {
	return tx.Run(ctx, `REPLACE INTO {upkeep} (duty, owner, last_error) VALUES ('pause ' || ?1, zeroblob(16), ?2)`,
		consumer, record)
}

// Paused returns the paused consumers. The upkeep table that it reads is small.
func (Engine) Paused(ctx context.Context, tx *store.Tx) (consumers []string, err error) {
	return store.Rows(ctx, tx, store.ScanValue[string], paused)
}

const paused = `SELECT substr(duty, 7) FROM {upkeep} WHERE duty LIKE 'pause %' ORDER BY duty`

// Forget deletes an event's record, message and outputs, and optionally its steps.
func (Engine) Forget(ctx context.Context, tx *store.Tx, key identity.Key, steps bool) (known bool, err error) {
	tables := []string{`{payloads}`, `{outputs}`, `{ledger}`}
	if steps {
		tables = append([]string{`{steps}`}, tables...)
	}

	for _, table := range tables {
		n, err := tx.Exec(ctx, `DELETE FROM `+table+` WHERE key = ?1`, key[:])
		if err != nil {
			return false, err
		}

		known = n == 1 // the ledger comes last, so its count decides
	}

	return known, nil
}

// moment converts the second argument from microseconds since 1970 to the ledger's text format.
const moment = `strftime('%Y-%m-%d %H:%M:%f', CAST(?2 AS INTEGER) / 1000000.0, 'unixepoch')`

// Page returns the positions of a listing that come after the given position.
func (Engine) Page(
	ctx context.Context, tx *store.Tx, l operator.Listing, after store.Position, limit int,
) (page []store.Position, err error) {
	switch l {
	case operator.Unprocessed:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT {ms:received_at} * 1000, 0, key FROM {ledger} AS l WHERE processed_at IS NULL
			AND (received_at, key) > (`+moment+`, ?1)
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
	default:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT 0, 0, key FROM {ledger} WHERE key > ?1 ORDER BY key LIMIT ?2`,
			after.Key[:], limit)
	}
}

// Search finds events by id. It reads all rows between the two keys.
func (Engine) Search(
	ctx context.Context, tx *store.Tx, ids [3]string, lowest, highest identity.Key,
) (found []identity.Key, err error) {
	return store.Rows(ctx, tx, store.ScanValue[identity.Key],
		`SELECT key FROM {ledger} WHERE event_id IN (?1, ?2, ?3) AND key BETWEEN ?4 AND ?5`,
		ids[0], ids[1], ids[2], lowest[:], highest[:])
}

// entryState is the state under which Stats counts an event l with message p.
const entryState = `CASE WHEN p.dead_at IS NOT NULL THEN 'dead'
	WHEN p.owner IS NOT NULL AND p.due_at > {now} THEN 'leased'
	WHEN ` + attempted + ` OR l.processed_at IS NOT NULL AND p.key IS NOT NULL THEN 'waiting'
	WHEN l.processed_at IS NOT NULL THEN 'processed' ELSE 'received' END`

// attempted is true for a message p that has had an attempt that counts. It is also true while p waits for a delay
// after an attempt that did not count (see queue.Postponed).
const attempted = `(p.attempts > 0 OR p.last_error IS NOT NULL AND COALESCE(p.due_at, p.not_before) > {now})`

// Entries returns what is on record about events.
func (Engine) Entries(
	ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool,
) (entries []operator.Entry, err error) {
	return store.Rows(ctx, tx, operator.ScanEntry, `SELECT l.key, l.consumer, l.source, l.event_id, l.event_type,
			(p.owner IS NOT NULL AND p.due_at > {now}) IS TRUE, `+attempted+` IS TRUE,
			{ms:received_at} * 1000, {ms:processed_at} * 1000,
			CASE WHEN p.owner IS NULL THEN p.due_at END * 1000, p.dead_at * 1000, COALESCE(p.attempts, 0),
			COALESCE(p.rejected, false), COALESCE(p.last_error, ''),
			COALESCE(`+isBlocking+`, false), p.key IS NOT NULL, CASE WHEN ?2 THEN p.message END
		FROM {ledger} AS l LEFT JOIN {payloads} AS p ON p.key = l.key WHERE l.key {in_list}`, keyList(keys), messages)
}

// Counts counts events by span and consumer. It reads the ledger, which is stored in the order of its keys, and the
// index of events without a time.
func (Engine) Counts(
	ctx context.Context, tx *store.Tx, spans []operator.Span, limit int,
) (counts []operator.Count, err error) {
	for i, s := range spans {
		timed, err := store.Rows(ctx, tx, func(rows *sql.Rows, c *operator.Count) error {
			var last identity.Key

			err := rows.Scan(&c.Consumer, &c.Events, &last)
			c.Span = i
			c.Timed = true
			c.Last = store.Time(last.Time().UnixMicro())

			return err
		},
			`SELECT consumer, count(*), max(key)
			FROM (SELECT consumer, key FROM {ledger} WHERE key >= ?1 AND key < ?2 ORDER BY key LIMIT ?3)
			GROUP BY consumer`,
			keyAt(s.From), keyAt(s.To), limit)
		if err != nil {
			return nil, err
		}

		untimed, err := store.Rows(ctx, tx, func(rows *sql.Rows, c *operator.Count) error {
			c.Span = i

			return rows.Scan(&c.Consumer, &c.Events, &c.Last)
		},
			`SELECT l.consumer, count(*), max({ms:processed_at}) * 1000
			FROM (SELECT consumer, processed_at FROM {ledger} WHERE key >= x'80'
				AND processed_at >= strftime('%Y-%m-%d %H:%M:%f', CAST(?1 AS INTEGER) / 1000000.0, 'unixepoch')
				AND processed_at < `+moment+`
				ORDER BY processed_at, key LIMIT ?3) AS l GROUP BY l.consumer`, int64(s.From), int64(s.To), limit)
		if err != nil {
			return nil, err
		}

		counts = append(counts, timed...)
		counts = append(counts, untimed...)
	}

	return counts, nil
}

func keyAt(t store.Time) []byte {
	key := identity.FirstKeyAt(t.Time())

	return key[:]
}

// Stats counts unfinished messages and dead letters by consumer. It ignores the limits, and reads all of them. A
// delayed message ages from the end of its delay.
func (Engine) Stats(ctx context.Context, tx *store.Tx, _, _ int) (counted []operator.ConsumerStats, err error) {
	return store.Rows(ctx, tx, operator.ScanConsumer,
		`SELECT consumer, count(*) FILTER (WHERE state = 'received'), count(*) FILTER (WHERE state = 'leased'),
			count(*) FILTER (WHERE state = 'waiting'), count(*) FILTER (WHERE state = 'dead'),
			COALESCE(max({now} - since) FILTER (WHERE state <> 'dead' AND since <= {now}), 0), false
		FROM (SELECT l.consumer, COALESCE(p.not_before, {ms:received_at}) AS since, `+entryState+` AS state
			FROM {ledger} AS l LEFT JOIN {payloads} AS p ON p.key = l.key WHERE l.processed_at IS NULL
			UNION ALL SELECT l.consumer, COALESCE(p.not_before, {ms:received_at}), `+entryState+`
			FROM {payloads} AS p JOIN {ledger} AS l ON p.key = l.key WHERE l.processed_at IS NOT NULL)
		GROUP BY consumer ORDER BY consumer`)
}

// Size returns the size of the whole database file.
func (Engine) Size(ctx context.Context, tx *store.Tx) (s operator.Size, err error) {
	s.Bytes, err = store.Get[int64](ctx, tx,
		`SELECT page_count * page_size FROM pragma_page_count(?1), pragma_page_size(?1)`,
		tx.Tables.Ledger.Schema)

	return s, err
}

// Clock returns the time.
func (Engine) Clock(ctx context.Context, tx *store.Tx) (store.Time, error) {
	return store.Get[store.Time](ctx, tx, `SELECT {now} * 1000`)
}

// Lead takes or extends a lease, and reports whether owner has it.
func (Engine) Lead(ctx context.Context, tx *store.Tx, lease string, owner identity.Key, d time.Duration) (bool, error) {
	n, err := tx.Exec(ctx, `INSERT INTO {upkeep} AS u (duty, owner, ends_at) VALUES (?3, ?1, {now} + ?2)
		ON CONFLICT (duty) DO UPDATE SET owner = excluded.owner, ends_at = excluded.ends_at
		WHERE u.owner = excluded.owner OR u.ends_at <= {now}`, owner[:], d.Milliseconds(), lease)

	return n == 1, err
}

// RecordPass records that a duty of the upkeep has succeeded, or has failed if failure is not empty. The duty's row
// keeps both its last success and its last failure.
func (Engine) RecordPass(ctx context.Context, tx *store.Tx, duty, failure string) error {
	return tx.Run(ctx, `INSERT INTO {upkeep} AS u (duty, succeeded_at, failed_at, last_error)
		VALUES (?1, CASE WHEN ?2 = '' THEN {now} END, CASE WHEN ?2 <> '' THEN {now} END, NULLIF(?2, ''))
		ON CONFLICT (duty) DO UPDATE SET succeeded_at = COALESCE(excluded.succeeded_at, u.succeeded_at),
			failed_at = COALESCE(excluded.failed_at, u.failed_at),
			last_error = COALESCE(excluded.last_error, u.last_error)`,
		duty, failure)
}

// Duties returns the last success and failure of each duty, ordered by name. It skips the rows with an owner, which are
// not duties but leases, pauses and notes.
func (Engine) Duties(ctx context.Context, tx *store.Tx) (duties []store.Duty, err error) {
	return store.Rows(ctx, tx, store.ScanDuty,
		`SELECT duty, succeeded_at * 1000, failed_at * 1000, COALESCE(last_error, '') FROM {upkeep}
		WHERE owner IS NULL ORDER BY duty`)
}

// purgeable is the condition for deleting a row l of the ledger. An event keeps its row while its message is stored or
// its outputs wait to be published.
const purgeable = `l.processed_at < ` + moment + ` AND NOT EXISTS (SELECT 1 FROM {payloads} AS p WHERE p.key = l.key)
	AND (SELECT w.waits_since FROM {waiting} AS w WHERE w.key = l.key) IS NULL`

// ScanExpiredByKey tests the next events whose keys contain a time, which are the keys below x'80'. It reads the
// ledger, which is stored in the order of its keys.
func (Engine) ScanExpiredByKey(
	ctx context.Context, tx *store.Tx, _ store.Table, before store.Time, after identity.Key, limit int,
) ([]store.Expiry, error) {
	return store.Rows(ctx, tx, store.ScanExpiry,
		`SELECT l.key, COALESCE(`+purgeable+`, false) FROM {ledger} AS l WHERE l.key > ?1 AND l.key < x'80'
		ORDER BY l.key LIMIT ?3`,
		after[:], int64(before), limit)
}

// ScanExpiredByTime finds expired events whose keys contain no time. They have their own index.
func (Engine) ScanExpiredByTime(
	ctx context.Context, tx *store.Tx, _ store.Table, before store.Time, after store.Position, limit int,
) ([]store.Position, error) {
	return store.Rows(ctx, tx, store.ScanPosition,
		`SELECT {ms:processed_at} * 1000, 0, l.key FROM {ledger} AS l
		WHERE l.key >= x'80' AND l.processed_at < `+moment+`
		AND (l.processed_at, l.key) > (strftime('%Y-%m-%d %H:%M:%f', CAST(?3 AS INTEGER) / 1000000.0, 'unixepoch'), ?1)
		ORDER BY l.processed_at, l.key LIMIT ?4`, after.Key[:], int64(before), int64(after.At), limit)
}

// Purge deletes the expired events among keys, with their outputs and steps.
func (Engine) Purge(ctx context.Context, tx *store.Tx, keys []identity.Key, before store.Time) (n int64, err error) {
	for _, table := range []string{`{outputs}`, `{steps}`, `{ledger}`} {
		n, err = tx.Exec(ctx,
			`DELETE FROM `+table+` WHERE key IN (SELECT l.key FROM {ledger} AS l WHERE l.key {in_list} AND `+
				purgeable+`)`,
			keyList(keys), int64(before))
		if err != nil {
			return 0, err
		}
	}

	return n, nil
}

// PurgeSteps deletes old steps whose events are not on record, oldest first.
func (Engine) PurgeSteps(ctx context.Context, tx *store.Tx, before store.Time, limit int) (int64, error) {
	return tx.Exec(ctx, `DELETE FROM {steps} WHERE rowid IN (SELECT s.rowid FROM {steps} AS s
		WHERE s.made_at < ?1 / 1000 AND NOT EXISTS (SELECT 1 FROM {ledger} AS l WHERE l.key = s.key)
		ORDER BY s.made_at LIMIT ?2)`,
		int64(before), limit)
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

// ScanMessages tests whether the messages with these keys contain a text.
func (Engine) ScanMessages(
	ctx context.Context, tx *store.Tx, keys []identity.Key, text []byte,
) ([]operator.Candidate, error) {
	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, seq, key, COALESCE(last_error, ''),
			CASE WHEN ?2 = '' THEN 0 ELSE length(message) END,
			CASE WHEN ?2 = '' THEN true ELSE instr(message, unhex(?2)) > 0 END
		FROM {payloads} WHERE key {in_list}`, keyList(keys), hex.EncodeToString(text))
}

// ScanResults tests whether outputs or steps contain a text. It reads the primary key backwards.
func (Engine) ScanResults(
	ctx context.Context, tx *store.Tx, place operator.Place, before identity.Key, limit int, text []byte,
) ([]operator.Candidate, error) {
	table := "{outputs}"
	data := "messages"
	if place == operator.InSteps {
		table = "{steps}"
		data = "result"
	}

	return store.Rows(ctx, tx, operator.ScanCandidate,
		`SELECT 0, 0, key, '', length(`+data+`), instr(`+data+`, unhex(?3)) > 0
		FROM `+table+` WHERE key < ?1 ORDER BY key DESC LIMIT ?2`, before[:], limit, hex.EncodeToString(text))
}

// Heads returns the first size bytes of each message.
func (Engine) Heads(ctx context.Context, tx *store.Tx, keys []identity.Key, size int) ([]operator.Head, error) {
	return store.Rows(ctx, tx, operator.ScanHead,
		`SELECT key, substr(message, 1, ?2) FROM {payloads} WHERE key {in_list}`,
		keyList(keys), size)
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

// CopyStatements returns the statements that read and write a part of the inbox when it is copied between databases.
func (Engine) CopyStatements(part operator.Part) operator.CopyStatements {
	c := copying[part]
	if c.Ends == nil {
		c.Ends = []string{` ON CONFLICT DO NOTHING`}
	}

	return c
}

const (
	readEvents = `SELECT key, {ms:received_at} * 1000, {ms:processed_at} * 1000, consumer, source, event_id, event_type
		FROM {ledger} AS l `
	writeEvents = `INSERT INTO {ledger}
		(key, received_at, processed_at, consumer, source, event_id, event_type) VALUES `

	asStamp = `strftime('%Y-%m-%d %H:%M:%f', ? / 1000 / 1000.0, 'unixepoch')`
	asEvent = `(?, ` + asStamp + `, ` + asStamp + `, ?, ?, ?, ?)`
)

var copying = map[operator.Part]operator.CopyStatements{
	operator.ProcessedEvents:  {Read: readEvents + `WHERE processed_at IS NOT NULL`, Write: writeEvents, Row: asEvent},
	operator.UnfinishedEvents: {Read: readEvents + `WHERE processed_at IS NULL`, Write: writeEvents, Row: asEvent},
	operator.Outputs: {
		Read: `SELECT o.key, o.messages, w.stamp, w.waits_since * 1000, w.last_error
			FROM {outputs} AS o LEFT JOIN {waiting} AS w ON w.key = o.key`,
		Write: `WITH r (key, messages, stamp, waits_since, last_error) AS (VALUES `,
		Row:   `(?, ?, ?, ? / 1000, ?)`,
		Ends: []string{
			`) INSERT INTO {waiting} (key, stamp, waits_since, last_error)
				SELECT key, stamp, waits_since, last_error FROM r
				WHERE stamp IS NOT NULL AND NOT EXISTS (SELECT 1 FROM {outputs} AS o WHERE o.key = r.key)`,
			`) INSERT INTO {outputs} (key, messages) SELECT key, messages FROM r WHERE true ON CONFLICT DO NOTHING`,
		},
	},
	operator.Steps: {
		Read:  `SELECT key, step, result, made_at * 1000 FROM {steps}`,
		Write: `INSERT INTO {steps} (key, step, result, made_at) VALUES `,
		Row:   `(?, ?, ?, ? / 1000)`,
	},
	// Within an ordering key, the due message comes first, followed by the requeued messages.
	operator.StoredMessages: {
		Read: `SELECT key, queue, ordering_key, due_at * 1000, attempts, dead_at * 1000, last_error,
				not_before * 1000, rejected, message
			FROM {payloads} ORDER BY due_at IS NULL, NOT requeued, seq`,
		Write: `INSERT INTO {payloads}
			(key, queue, ordering_key, due_at, attempts, dead_at, last_error, not_before, rejected, message) VALUES `,
		Row: `(?, ?, ?, ? / 1000, ?, ? / 1000, ?, ? / 1000, ?, ?)`,
	},
}
