package mysql

import (
	"bytes"
	"context"
	"database/sql"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Stats counts unfinished messages and dead letters by consumer. Its statement has three levels:
//
//  1. m reads three groups of messages in each queue: due; leased or waiting for a retry; dead or waiting for their
//     turn. Each group stops just after the queue's share, which is limit divided among the queues, but at least
//     leastOfQueue.
//  2. c counts these messages by queue and state. Its column cut is true if a group has more messages than the share.
//  3. The outer query adds the queues up by consumer. It takes the consumer's name from the record of one message of
//     each queue. The age is that of the first message that is neither dead nor delayed, or the time since the earliest
//     end of a delay if that is longer.
func (Engine) Stats(
	ctx context.Context, tx *store.Tx, limit, leastOfQueue int,
) (counted []operator.ConsumerStats, err error) {
	queues, err := listQueues(ctx, tx)
	if err != nil || len(queues) == 0 {
		return nil, err
	}

	var (
		share      = max(limit/len(queues), leastOfQueue)
		subqueries []string
		args       = []any{share}
	)

	for _, queue := range queues {
		for _, dueTest := range []string{`<= {now}`, `> {now}`, `IS NULL`} {
			subqueries = append(subqueries, messagesToCount+dueTest+` LIMIT ?)`)
			args = append(args, queue, share+1)
		}
	}

	return store.Rows(ctx, tx, operator.ScanConsumer,
		`SELECT l.consumer, SUM(c.received), SUM(c.leased), SUM(c.waiting), SUM(c.dead), SUM(c.letters), SUM(c.refusals),
			GREATEST(0,
				COALESCE(MAX(CASE WHEN c.oldest IS NOT NULL
					THEN TIMESTAMPDIFF(MICROSECOND, l.received_at, {now}) END), 0),
				COALESCE(TIMESTAMPDIFF(MICROSECOND, MIN(c.delay_ends), {now}), 0)) DIV 1000, MAX(c.cut)
		FROM (SELECT m.queue, COUNT(CASE WHEN m.state = 'received' THEN 1 END) AS received,
				COUNT(CASE WHEN m.state = 'leased' THEN 1 END) AS leased,
				COUNT(CASE WHEN m.state = 'waiting' THEN 1 END) AS waiting,
				COUNT(CASE WHEN m.state = 'dead' THEN 1 END) AS dead,
				COUNT(CASE WHEN m.letter THEN 1 END) AS letters, COUNT(CASE WHEN m.refusal THEN 1 END) AS refusals,
				MIN(m.seq) AS lowest, MIN(CASE WHEN m.ages THEN m.seq END) AS oldest, MIN(m.delay_ends) AS delay_ends,
				GREATEST(COUNT(CASE WHEN m.due_at <= {now} THEN 1 END), COUNT(CASE WHEN m.due_at > {now} THEN 1 END),
					COUNT(*) - COUNT(m.due_at)) > ? AS cut
			FROM (`+strings.Join(subqueries, " UNION ALL ")+`) AS m GROUP BY m.queue) AS c
		STRAIGHT_JOIN {payloads} AS p FORCE INDEX (PRIMARY) ON p.seq = COALESCE(c.oldest, c.lowest)
			[[AND p.key = (SELECT MIN(twin.key) FROM {payloads} AS twin FORCE INDEX (PRIMARY) WHERE twin.seq = p.seq AND twin.queue = c.queue)]]
		STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = p.key
		GROUP BY l.consumer ORDER BY l.consumer`, args...)
}

// listQueues returns the queues that have stored messages. It finds them one after another, because DISTINCT may read
// the whole index.
func listQueues(ctx context.Context, tx *store.Tx) (queues [][]byte, err error) {
	last := []byte{}

	for {
		next, err := store.Get[[]byte](ctx, tx,
			`SELECT COALESCE(MIN(p.queue), ?) FROM {payloads} AS p WHERE p.queue > ?`,
			last, last)
		if err != nil {
			return nil, err
		}

		if bytes.Equal(next, last) { // COALESCE has found no further queue
			return queues, nil
		}

		queues = append(queues, next)
		last = next
	}
}

// messagesToCount is the start of a subquery for Stats, which appends a test of due_at and a LIMIT. It reads a queue's
// messages in index order, so that the LIMIT also limits the rows that are read. The column ages is true for a message
// whose age counts from its arrival, because it is neither dead nor delayed.
const messagesToCount = `(SELECT p.seq, p.queue, p.due_at, p.dead_at IS NULL AND p.not_before IS NULL AS ages,
		` + operator.IsLetter + ` AS letter, ` + operator.IsRefusedLetter + ` AS refusal,
		CASE WHEN p.dead_at IS NULL THEN p.not_before END AS delay_ends,
		CASE WHEN p.dead_at IS NOT NULL THEN 'dead' WHEN p.owner IS NOT NULL AND p.due_at > {now} THEN 'leased'
			WHEN ` + attempted + ` THEN 'waiting' ELSE 'received' END AS state
	FROM {payloads} AS p FORCE INDEX (due) WHERE p.queue = ? AND p.due_at `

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

// countSpan counts the events of one span by consumer. The first half counts the keys below X'80', which begin with a
// time in milliseconds (12 hexadecimal digits). The second half counts the other events by the time of their
// processing. Each half takes four arguments: the span's number, its start, its end and the limit.
var countSpan = `SELECT ?, true, e.consumer, COUNT(*), CAST(CONV(LEFT(HEX(MAX(e.key)), 12), 16, 10) AS SIGNED) * 1000
	FROM (SELECT l.consumer, l.key FROM {ledger} AS l WHERE l.key >= ? AND l.key < ? ORDER BY l.key LIMIT ?) AS e
	GROUP BY e.consumer
	UNION ALL SELECT ?, false, e.consumer, COUNT(*), ` + micros("MAX(e.processed_at)") + `
	FROM (SELECT l.consumer, l.processed_at FROM {ledger} AS l
		WHERE l.key >= X'80' AND l.processed_at >= ` + timeArgument + ` AND l.processed_at < ` + timeArgument + `
		ORDER BY l.processed_at LIMIT ?) AS e
	GROUP BY e.consumer`

// spansPerStatement balances round trips, two for each statement, against the server's temporary tables, four for each
// span.
const spansPerStatement = 10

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
