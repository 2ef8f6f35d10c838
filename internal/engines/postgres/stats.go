package postgres

import (
	"context"
	"database/sql"
	"strconv"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Stats counts unfinished messages and dead letters by consumer. It counts them by queue first, and then adds the
// counts up in a second statement.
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

// stats counts the messages of each queue. It has three CTEs:
//   - queues finds the queues one after another, by an index lookup each. It starts from a row of zeros, which is no
//     queue.
//   - share is each queue's share of the overall limit ($1), but at least $2. Joins, or counts without a limit, would
//     read all messages.
//   - counts counts four kinds of messages in each queue, each up to the share: due; leased or waiting for a retry;
//     waiting for their turn; dead. The last two conditions repeat the CASE by which the index idle is defined, so that
//     they can use this index.
//
// For each kind, counts also has the key of the first message that is not delayed, or of the first message if all are
// delayed. From its record, statsByConsumer gets the consumer's name and the age. A delayed message ages from the end
// of its delay. The result is one row: the counts as JSON, and these keys.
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
				count(*) FILTER (WHERE ` + operator.IsLetter + `) AS letters,
				count(*) FILTER (WHERE ` + operator.IsRefusedLetter + `) AS refusals,
				count(*) FILTER (WHERE p.dead_at IS NULL AND p.owner IS NOT NULL AND p.due_at > now()) AS leased,
				count(*) FILTER (WHERE p.dead_at IS NULL AND ` + attempted + `
					AND (p.owner IS NOT NULL AND p.due_at > now()) IS NOT TRUE) AS waiting,
				count(*) FILTER (WHERE p.dead_at IS NULL AND ` + attempted + ` IS NOT TRUE) AS received
			FROM (SELECT p.* FROM {payloads} AS p WHERE p.queue = q.queue AND ` + kind + ` LIMIT s.rows + 1) AS p) AS c
		WHERE q.queue IS NOT NULL AND c.first IS NOT NULL`
}

// statsByConsumer sums the result of stats by consumer. It also takes the keys as a separate argument, because
// otherwise it would lock all partitions.
const statsByConsumer = `SELECT l.consumer, sum(c.received)::bigint, sum(c.leased)::bigint,
		sum(c.waiting)::bigint, sum(c.dead)::bigint, sum(c.letters)::bigint, sum(c.refusals)::bigint,
		GREATEST(max((extract(epoch
			FROM now() - LEAST(CASE WHEN NOT c.delayed THEN l.received_at END, c.delay_end)) * 1000)::bigint)
			FILTER (WHERE c.dead = 0), 0), bool_or(c.cut)
	FROM json_to_recordset($1::text::json)
		AS c (key uuid, received bigint, leased bigint, waiting bigint, dead bigint, letters bigint,
			refusals bigint, delayed boolean, delay_end timestamptz, cut boolean)
	JOIN {ledger} AS l ON l.key = c.key WHERE l.key = ANY($2::uuid[]) GROUP BY l.consumer ORDER BY l.consumer`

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
