package sqlite

import (
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Stats counts unfinished messages and dead letters by consumer. It ignores the limits, and reads all of them. A
// delayed message ages from the end of its delay. A processed event counts for as long as it has a stored message. The
// last column, AtLeast, is false because the counts are exact.
func (Engine) Stats(ctx context.Context, tx *store.Tx, _, _ int) (counted []operator.ConsumerStats, err error) {
	return store.Rows(ctx, tx, operator.ScanConsumer,
		`SELECT consumer, count(*) FILTER (WHERE state = 'received'), count(*) FILTER (WHERE state = 'leased'),
			count(*) FILTER (WHERE state = 'waiting'), count(*) FILTER (WHERE state = 'dead'),
			count(*) FILTER (WHERE letter), count(*) FILTER (WHERE refusal),
			COALESCE(max({now} - since) FILTER (WHERE state <> 'dead' AND since <= {now}), 0), false
		FROM (SELECT l.consumer, COALESCE(p.not_before, {ms:received_at}) AS since, `+entryState+` AS state,
				`+operator.IsLetter+` AS letter, `+operator.IsRefusedLetter+` AS refusal
			FROM {ledger} AS l LEFT JOIN {payloads} AS p ON p.key = l.key WHERE l.processed_at IS NULL
			UNION ALL SELECT l.consumer, COALESCE(p.not_before, {ms:received_at}), `+entryState+`,
				`+operator.IsLetter+`, `+operator.IsRefusedLetter+`
			FROM {payloads} AS p JOIN {ledger} AS l ON p.key = l.key WHERE l.processed_at IS NOT NULL)
		GROUP BY consumer ORDER BY consumer`)
}

// entryState is the state under which Stats counts an event l with message p.
const entryState = `CASE WHEN p.dead_at IS NOT NULL THEN 'dead'
	WHEN p.owner IS NOT NULL AND p.due_at > {now} THEN 'leased'
	WHEN ` + attempted + ` OR l.processed_at IS NOT NULL AND p.key IS NOT NULL THEN 'waiting'
	WHEN l.processed_at IS NOT NULL THEN 'processed' ELSE 'received' END`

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
				AND processed_at < `+secondArgumentAsTime+`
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

// Size returns the size of the whole database file.
func (Engine) Size(ctx context.Context, tx *store.Tx) (s operator.Size, err error) {
	s.Bytes, err = store.Get[int64](ctx, tx,
		`SELECT page_count * page_size FROM pragma_page_count(?1), pragma_page_size(?1)`,
		tx.Tables.Ledger.Schema)

	return s, err
}
