package postgres

import (
	"context"
	"database/sql"
	"encoding/hex"
	"strconv"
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
		`SELECT DISTINCT ordering_key FROM {payloads} WHERE key = ANY($1::uuid[]) AND ordering_key IS NOT NULL`,
		keyList(keys))
}

// Requeue makes dead letters and waiting retries due.
func (Engine) Requeue(ctx context.Context, tx *store.Tx, keys []identity.Key) (store.Keys, error) {
	return tx.Keys(ctx, `WITH requeued AS (
			UPDATE {payloads} SET dead_at = NULL, rejected = false, not_before = NULL,
				attempts = CASE WHEN dead_at IS NULL THEN attempts ELSE 0 END,
				due_at = CASE WHEN ordering_key IS NULL OR due_at IS NOT NULL THEN now() END,
				requeued = dead_at IS NOT NULL AND ordering_key IS NOT NULL OR requeued
			WHERE key = ANY($1::uuid[]) AND (dead_at IS NOT NULL OR owner IS NULL AND due_at > now()
				OR due_at IS NULL AND last_error IS NOT NULL AND not_before > now()) RETURNING key
		)
		SELECT {keys} FROM requeued`, keyList(keys))
}

// Discard deletes the messages of dead letters.
func (Engine) Discard(ctx context.Context, tx *store.Tx, keys []identity.Key, before store.Time) (store.Keys, error) {
	return tx.Keys(ctx, `WITH old AS MATERIALIZED (
			SELECT key FROM {payloads}
			WHERE key = ANY($1::uuid[]) AND COALESCE(dead_at, 'infinity') < `+timeFromMicros("$2")+` FOR UPDATE
		), gone AS (
			DELETE FROM {payloads} WHERE key = ANY(ARRAY(SELECT key FROM old)) RETURNING key
		), processed AS (
			UPDATE {ledger} SET processed_at = now()
			WHERE key = ANY($1::uuid[]) AND (key IN (SELECT key FROM gone)) IS TRUE AND {unprocessed}
		)
		SELECT {keys} FROM gone`, keyList(keys), int64(before))
}

// timeFromMicros returns SQL that converts microseconds since 1970 to a timestamp.
func timeFromMicros(arg string) string {
	return `(timestamptz 'epoch' + ` + arg + `::bigint * interval '1 microsecond')`
}

// Steps returns the saved results of an event's external calls (see [store.Step]), oldest first.
func (Engine) Steps(ctx context.Context, tx *store.Tx, key identity.Key) (steps []store.Step, err error) {
	return store.Rows(ctx, tx, store.ScanStep,
		`SELECT step, result FROM {steps} WHERE key = $1 ORDER BY made_at`, key.String())
}

// KeepStep keeps the first result of a step.
func (Engine) KeepStep(ctx context.Context, tx *store.Tx, key identity.Key, step string, result []byte) error {
	return tx.Run(ctx, `INSERT INTO {steps} (key, step, result) VALUES ($1, $2, $3) ON CONFLICT (key, step) DO NOTHING`,
		key.String(), step, result)
}

// Pause keeps a row for a paused consumer in the table of the upkeep. The row has an owner, so Duties does not list it.
// Pause always deletes the row first: a role without that privilege could not resume the consumer. WriteNotes would
// also need the privilege to update, which a service may lack.
func (Engine) Pause(ctx context.Context, tx *store.Tx, consumer, record string) error {
	if err := tx.Run(ctx, `DELETE FROM {upkeep} WHERE duty = 'pause ' || $1::text`, consumer); err != nil {
		return err
	}

	return tx.Run(ctx, `INSERT INTO {upkeep} (duty, owner, last_error)
		VALUES ('pause ' || $1::text, '00000000-0000-0000-0000-000000000000', $2) ON CONFLICT (duty) DO NOTHING`,
		consumer, record)
}

// Paused returns the paused consumers. The upkeep table that it reads is small.
func (Engine) Paused(ctx context.Context, tx *store.Tx) (consumers []string, err error) {
	return store.Rows(ctx, tx, store.ScanValue[string], paused)
}

const paused = `SELECT substr(duty, 7) FROM {upkeep} WHERE duty LIKE 'pause %' ORDER BY duty`

// Forget deletes an event's record, message and outputs, and optionally its steps.
func (Engine) Forget(ctx context.Context, tx *store.Tx, key identity.Key, steps bool) (bool, error) {
	n, err := tx.Exec(ctx,
		`WITH message AS (DELETE FROM {payloads} WHERE key = $1) DELETE FROM {ledger} WHERE key = $1`,
		key.String())

	// The first statement may have waited for a handler. Only a separate statement sees that handler's commit.
	if err == nil {
		err = tx.Run(ctx,
			`WITH steps AS (DELETE FROM {steps} WHERE key = $1 AND $2) DELETE FROM {outputs} WHERE key = $1 AND $3`,
			key.String(), steps, n == 1)
	}

	return n == 1, err
}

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
	default:
		return store.Rows(ctx, tx, store.ScanPosition,
			`SELECT 0, 0, key FROM {ledger} AS l WHERE key > $1::uuid ORDER BY l.key LIMIT $2`,
			after.Key.String(), limit)
	}
}

// unprocessed lists unprocessed events, except dead letters. It normally reads the index of unprocessed events, in
// which all dead letters may come first. So with over 5,000 dead letters and at most 5,000 other messages, it finds
// these messages in the indexes without dead letters, and sorts them.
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

// Search finds events by id. It allows a sequential scan, because the range of keys may cover most of the table.
func (Engine) Search(
	ctx context.Context, tx *store.Tx, ids [3]string, lowest, highest identity.Key,
) (found []identity.Key, err error) {
	if err := tx.Run(ctx, `SELECT set_config('enable_seqscan', 'on', true)`); err != nil {
		return nil, err
	}

	return store.Rows(ctx, tx, store.ScanValue[identity.Key],
		`SELECT key FROM {ledger} WHERE event_id IN ($1, $2, $3) AND key BETWEEN $4 AND $5`,
		ids[0], ids[1], ids[2], lowest.String(), highest.String())
}

// attempted is true for a message p that has had an attempt that counts. It is also true while p waits for a delay
// after an attempt that did not count (see queue.Postponed).
const attempted = `(p.attempts > 0 OR p.last_error IS NOT NULL AND COALESCE(p.due_at, p.not_before) > now())`

// Entries returns what is on record about events.
func (Engine) Entries(
	ctx context.Context, tx *store.Tx, keys []identity.Key, messages bool,
) (entries []operator.Entry, err error) {
	return store.Rows(ctx, tx, operator.ScanEntry, `SELECT l.key, l.consumer, l.source, l.event_id, l.event_type,
			(p.owner IS NOT NULL AND p.due_at > now()) IS TRUE, `+attempted+` IS TRUE,
			(extract(epoch FROM l.received_at) * 1000000)::bigint,
			(extract(epoch FROM l.processed_at) * 1000000)::bigint,
			(extract(epoch FROM CASE WHEN p.owner IS NULL THEN p.due_at END) * 1000000)::bigint,
			(extract(epoch FROM p.dead_at) * 1000000)::bigint,
			COALESCE(p.attempts, 0), COALESCE(p.rejected, false), COALESCE(p.last_error, ''),
			COALESCE(`+isBlocking+`, false), p.key IS NOT NULL, CASE WHEN $2 THEN p.message END
		FROM {ledger} AS l LEFT JOIN {payloads} AS p ON p.key = l.key WHERE l.key = ANY($1::uuid[])`,
		keyList(keys), messages)
}

// Counts counts events by span and consumer. It reads the primary key for events whose keys begin with a time, and a
// separate index for the other events.
func (Engine) Counts(ctx context.Context, tx *store.Tx, spans []operator.Span, limit int) ([]operator.Count, error) {
	args := columnArrays(spans, 4, func(s operator.Span) []string {
		return []string{
			identity.FirstKeyAt(s.From.Time()).String(), identity.FirstKeyAt(s.To.Time()).String(),
			strconv.FormatInt(int64(s.From), 10), strconv.FormatInt(int64(s.To), 10),
		}
	})

	return store.Rows(ctx, tx, func(rows *sql.Rows, c *operator.Count) error {
		return rows.Scan(&c.Span, &c.Timed, &c.Consumer, &c.Events, &c.Last)
	}, `SELECT s.n - 1, e.timed, e.consumer, count(*), max(e.at)
		FROM unnest($1::uuid[], $2::uuid[], $3::bigint[], $4::bigint[])
			WITH ORDINALITY AS s (low, high, since, until, n)
		CROSS JOIN LATERAL (
			(SELECT true AS timed, l.consumer,
					('x' || left(replace(l.key::text, '-', ''), 12))::bit(48)::bigint * 1000 AS at
				FROM {ledger} AS l WHERE l.key >= s.low AND l.key < s.high ORDER BY l.key LIMIT $5)
			UNION ALL
			(SELECT false, l.consumer, (extract(epoch FROM l.processed_at) * 1000000)::bigint
				FROM {ledger} AS l
				WHERE {is_untimed} AND l.processed_at >= `+timeFromMicros("s.since")+`
					AND l.processed_at < `+timeFromMicros("s.until")+`
				ORDER BY l.processed_at, l.key LIMIT $5)) AS e
		GROUP BY s.n, e.timed, e.consumer`, append(args, limit)...)
}

// stats finds the queues with an index, one after another, and counts four kinds of messages in each. Every count is
// limited to the queue's share of the overall limit; joins, or counts without a limit, would read all messages. For
// each kind it also looks up the message that was stored first, to get the consumer's name and the age. A delayed
// message ages from the end of its delay.
var stats = `WITH RECURSIVE queues (queue) AS (
		SELECT '00000000-0000-0000-0000-000000000000'::uuid
		UNION ALL
		SELECT LEAST((SELECT p.queue FROM {payloads} AS p WHERE p.queue > q.queue AND p.due_at IS NOT NULL
			ORDER BY p.queue LIMIT 1),
			(SELECT p.queue FROM {payloads} AS p WHERE p.queue > q.queue AND p.due_at IS NULL ORDER BY p.queue LIMIT 1))
		FROM queues AS q WHERE q.queue IS NOT NULL
	), share AS MATERIALIZED (
		SELECT GREATEST($1::bigint / GREATEST(count(queue) - 1, 1), $2::bigint) AS rows FROM queues
	), counts AS (
		` + strings.Join([]string{
	countOf("p.due_at <= now()"), countOf("p.due_at > now()"),
	countOf("p.due_at IS NULL AND (CASE WHEN p.dead_at IS NULL THEN 0 ELSE 1 END) = 0"),
	countOf("p.due_at IS NULL AND (CASE WHEN p.dead_at IS NULL THEN 0 ELSE 1 END) = 1"),
}, " UNION ALL ") + `
	)
	SELECT COALESCE(json_agg(c)::text, '[]'), COALESCE(array_agg(c.key)::text, '{}') FROM counts AS c`

// statsByConsumer sums the result of stats by consumer. It also takes the keys as a separate argument, because
// otherwise it would lock all partitions.
const statsByConsumer = `SELECT l.consumer, sum(c.received)::bigint, sum(c.leased)::bigint,
		sum(c.waiting)::bigint, sum(c.dead)::bigint,
		GREATEST(max((extract(epoch
			FROM now() - LEAST(CASE WHEN NOT c.delayed THEN l.received_at END, c.delay_end)) * 1000)::bigint)
			FILTER (WHERE c.dead = 0), 0), bool_or(c.cut)
	FROM json_to_recordset($1::text::json)
		AS c (key uuid, received bigint, leased bigint, waiting bigint, dead bigint, delayed boolean,
			delay_end timestamptz, cut boolean)
	JOIN {ledger} AS l ON l.key = c.key WHERE l.key = ANY($2::uuid[]) GROUP BY l.consumer ORDER BY l.consumer`

// countOf returns the part of stats that counts, in each queue, the messages p that meet the condition kind.
func countOf(kind string) string {
	const delayed = `(p.not_before IS NOT NULL)`

	return `SELECT c.*, (SELECT p.key FROM {payloads} AS p
				WHERE p.queue = q.queue AND ` + kind + ` AND p.seq = c.first LIMIT 1) AS key
		FROM queues AS q CROSS JOIN share AS s CROSS JOIN LATERAL (
			SELECT count(*) > s.rows AS cut,
				COALESCE(min(p.seq) FILTER (WHERE NOT ` + delayed + `), min(p.seq)) AS first,
				bool_and(` + delayed + `) AS delayed,
				min(p.not_before) AS delay_end, count(*) FILTER (WHERE p.dead_at IS NOT NULL) AS dead,
				count(*) FILTER (WHERE p.dead_at IS NULL AND p.owner IS NOT NULL AND p.due_at > now()) AS leased,
				count(*) FILTER (WHERE p.dead_at IS NULL AND ` + attempted + `
					AND (p.owner IS NOT NULL AND p.due_at > now()) IS NOT TRUE) AS waiting,
				count(*) FILTER (WHERE p.dead_at IS NULL AND ` + attempted + ` IS NOT TRUE) AS received
			FROM (SELECT p.* FROM {payloads} AS p WHERE p.queue = q.queue AND ` + kind + ` LIMIT s.rows + 1) AS p) AS c
		WHERE q.queue IS NOT NULL AND c.first IS NOT NULL`
}

// Stats counts unfinished messages and dead letters by consumer.
func (Engine) Stats(
	ctx context.Context, tx *store.Tx, limit, leastOfQueue int,
) (counted []operator.ConsumerStats, err error) {
	var counts, keys string

	err = tx.Each(ctx, func(rows *sql.Rows) error { return rows.Scan(&counts, &keys) }, stats, limit, leastOfQueue)
	if err != nil {
		return nil, err
	}

	return store.Rows(ctx, tx, operator.ScanConsumer, statsByConsumer, counts, keys)
}

// Size reads the tables' size, the number of partitions and the end of the oldest partition from the catalog.
func (Engine) Size(ctx context.Context, tx *store.Tx) (s operator.Size, err error) {
	err = tx.Each(ctx, func(rows *sql.Rows) error { return rows.Scan(&s.Partitions, &s.OldestEnds, &s.Bytes) },
		`SELECT count(*) FILTER (WHERE c.relispartition),
			COALESCE(min(substring(pg_catalog.pg_get_expr(c.relpartbound, c.oid) FROM 'TO [(]''([^'']*)''[)]'))::uuid,
				'00000000-0000-0000-0000-000000000000'),
			COALESCE(sum(pg_catalog.pg_total_relation_size(c.oid)), 0)::bigint
		FROM pg_catalog.pg_class AS c
		WHERE c.oid = ANY(ARRAY['{ledger}'::regclass, '{outputs}'::regclass,
				'{payloads}'::regclass, '{steps}'::regclass]::oid[]
			|| ARRAY(SELECT i.inhrelid FROM pg_catalog.pg_inherits AS i WHERE i.inhparent = '{ledger}'::regclass))`)

	return s, err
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

// ScanMessages tests whether the messages with these keys contain a text.
func (Engine) ScanMessages(
	ctx context.Context, tx *store.Tx, keys []identity.Key, text []byte,
) ([]operator.Candidate, error) {
	return store.Rows(ctx, tx, operator.ScanCandidate, `SELECT 0, seq, key, COALESCE(last_error, ''),
			CASE WHEN $2::text = '' THEN 0 ELSE octet_length(message) END,
			CASE WHEN $2::text = '' THEN true ELSE position(decode($2::text, 'hex') IN message) > 0 END
		FROM {payloads} WHERE key = ANY($1::uuid[])`, keyList(keys), hex.EncodeToString(text))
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
		`SELECT 0, 0, key, '', octet_length(`+data+`), position(decode($3::text, 'hex') IN `+data+`) > 0
		FROM `+table+` WHERE key < $1::uuid ORDER BY key DESC LIMIT $2`,
		before.String(), limit, hex.EncodeToString(text))
}

// Heads returns the first size bytes of each message. The server reads only the first chunks of a large value.
func (Engine) Heads(ctx context.Context, tx *store.Tx, keys []identity.Key, size int) ([]operator.Head, error) {
	return store.Rows(ctx, tx, operator.ScanHead,
		`SELECT key, substring(message FOR $2::int) FROM {payloads} WHERE key = ANY($1::uuid[])`, keyList(keys), size)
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

// CopyStatements returns the statements that read and write a part of the inbox when it is copied between databases.
func (Engine) CopyStatements(part operator.Part) operator.CopyStatements {
	c := copying[part]
	c.Ends = []string{` ON CONFLICT DO NOTHING`}

	return c
}

const (
	readEvents = `SELECT uuid_send(key), (extract(epoch FROM received_at) * 1000000)::bigint,
		(extract(epoch FROM processed_at) * 1000000)::bigint, consumer, source, event_id, event_type
		FROM {ledger} `
	writeEvents = `INSERT INTO {ledger}
		(key, received_at, processed_at, consumer, source, event_id, event_type) VALUES `

	asKey = `encode(?::bytea, 'hex')::uuid` // drivers differ in how they send a uuid
)

var (
	asTime   = timeFromMicros("?")
	asEvent  = `(` + asKey + `, ` + asTime + `, ` + asTime + `, ?::text, ?::text, ?::text, ?::text)`
	asStored = `(` + asKey + `, ` + asKey + `, ?::bigint, ` + asTime + `, ?::bigint, ` + asTime +
		`, ?::text, ` + asTime + `, ?::bigint <> 0, ?::bytea)`
)

var copying = map[operator.Part]operator.CopyStatements{
	operator.ProcessedEvents:  {Read: readEvents + `WHERE processed_at IS NOT NULL`, Write: writeEvents, Row: asEvent},
	operator.UnfinishedEvents: {Read: readEvents + `WHERE processed_at IS NULL`, Write: writeEvents, Row: asEvent},
	operator.Outputs: {
		Read: `SELECT uuid_send(key), messages, stamp, (extract(epoch FROM waits_since) * 1000000)::bigint, last_error
			FROM {outputs}`,
		Write: `INSERT INTO {outputs} (key, messages, stamp, waits_since, last_error) VALUES `,
		Row:   `(` + asKey + `, ?::bytea, ?::bigint, ` + asTime + `, ?::text)`,
	},
	operator.Steps: {
		Read:  `SELECT uuid_send(key), step, result, (extract(epoch FROM made_at) * 1000000)::bigint FROM {steps}`,
		Write: `INSERT INTO {steps} (key, step, result, made_at) VALUES `,
		Row:   `(` + asKey + `, ?::text, ?::bytea, ` + asTime + `)`,
	},
	// Within an ordering key, the due message comes first, followed by the requeued messages.
	operator.StoredMessages: {
		Read: `SELECT uuid_send(key), uuid_send(queue), ordering_key,
				(extract(epoch FROM due_at) * 1000000)::bigint, attempts,
				(extract(epoch FROM dead_at) * 1000000)::bigint, last_error,
				(extract(epoch FROM not_before) * 1000000)::bigint, rejected::int, message
			FROM {payloads} ORDER BY due_at IS NULL, NOT requeued, seq`,
		Write: `INSERT INTO {payloads}
			(key, queue, ordering_key, due_at, attempts, dead_at, last_error, not_before, rejected, message) VALUES `,
		Row: asStored,
	},
}
