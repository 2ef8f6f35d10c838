package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/watermill-inbox/inbox/internal/store"
)

// A partitioned ledger has one partition for each period. If an event has a time, its key begins with that time, so a
// period is a range of keys. The default partition has the events without a time, and those whose period has no
// partition. This file describes the partitions; the files partitions_*.go create and remove them. For placeholders
// such as {partition}, see fillPartitionSQL.

// Partitions lists the ledger's partitions, and keeps other sessions from dropping partitions until the transaction
// ends.
func (Engine) Partitions(ctx context.Context, tx *store.Tx) ([]store.Partition, error) {
	if err := execPartitionSQL(ctx, tx, noPartition, `LOCK TABLE ONLY {ledger} IN ACCESS SHARE MODE`); err != nil {
		return nil, err
	}

	return store.Rows(ctx, tx, func(rows *sql.Rows, p *store.Partition) error {
		var from, to sql.NullString

		err := rows.Scan(&p.Name, &from, &to, &p.Rows, &p.Bytes)
		p.Bounded = from.Valid && to.Valid
		if p.Bounded && err == nil {
			err = errors.Join(p.From.Scan(from.String), p.To.Scan(to.String))
		}

		return err
	},
		`SELECT c.relname, substring(b.bound FROM 'FROM [(]''([^'']*)''[)]'),
			substring(b.bound FROM 'TO [(]''([^'']*)''[)]'),
			GREATEST(c.reltuples, 0)::bigint, COALESCE(pg_catalog.pg_total_relation_size(c.oid), 0)
		FROM pg_catalog.pg_inherits AS i JOIN pg_catalog.pg_class AS c ON c.oid = i.inhrelid,
			LATERAL (SELECT pg_catalog.pg_get_expr(c.relpartbound, c.oid) AS bound) AS b
		WHERE i.inhparent = '{ledger}'::regclass AND b.bound IS NOT NULL -- or it was dropped just now
		ORDER BY b.bound = 'DEFAULT', b.bound`)
}

// Describe reports whether a partition has unprocessed events, and when its last event was processed. It reads through
// the ledger, since only the owner may read a partition directly. The time comes from processedIndex; the default
// partition has no such index, so its time is 0.
func (Engine) Describe(
	ctx context.Context, tx *store.Tx, p store.Partition, all []store.Partition,
) (unprocessed bool, newest store.Time, err error) {
	within := inRange

	if !p.Bounded {
		var periods []store.Range

		for _, other := range all {
			if other.Bounded {
				periods = append(periods, other.Range)
			}
		}

		// A converted legacy ledger has two unbounded partitions, so tableoid tells them apart.
		within = outsideRanges(periods) + ` AND tableoid = '{partition}'::regclass`
	}

	// The ORDER BY forces the index of unprocessed events.
	unprocessed, err = askPartitionSQL(ctx, tx, p.Range,
		`SELECT true FROM {ledger} WHERE `+within+` AND processed_at IS NULL ORDER BY received_at, key LIMIT 1`)
	if err != nil || !p.Bounded {
		return unprocessed, 0, err
	}

	if err := useBRIN(ctx, tx); err != nil {
		return unprocessed, 0, err
	}

	// The rows on the last pages are among the newest. The index finds any newer rows.
	newest, err = store.Get[store.Time](ctx, tx, fillPartitionSQL(tx.Tables, p.Range, `WITH size AS (
			SELECT pg_catalog.pg_relation_size('{partition}') / current_setting('block_size')::bigint AS pages
		), last AS MATERIALIZED (
			SELECT max(processed_at) AS at FROM {ledger} WHERE `+inRange+` AND ctid = ANY(ARRAY(
				SELECT format('(%s,%s)', page, item)::tid
				FROM size, generate_series(GREATEST(pages - 4, 0), pages - 1) AS page,
					generate_series(1, 200) AS item))
		)
		SELECT (extract(epoch FROM max(processed_at)) * 1000000)::bigint FROM {ledger}
		WHERE `+inRange+` AND processed_at >= COALESCE((SELECT at FROM last), '-infinity')`))

	return unprocessed, newest, err
}

// useBRIN makes the planner choose a partition's BRIN index (see processedIndex), by making other indexes too
// expensive. Without statistics, the planner would read all keys of a period.
func useBRIN(ctx context.Context, tx *store.Tx) error {
	return tx.Run(ctx,
		`SELECT set_config('enable_bitmapscan', 'on', true), set_config('cpu_index_tuple_cost', '1000', true)`)
}

// outsideRanges returns the condition that a key is in none of the ranges, which must be sorted. It merges adjacent
// ranges.
func outsideRanges(ranges []store.Range) string {
	conditions := []string{"true"}

	for len(ranges) > 0 {
		n := 1
		for n < len(ranges) && ranges[n].From == ranges[n-1].To {
			n++
		}

		conditions = append(conditions, fmt.Sprintf("(key < '%s' OR key >= '%s')", ranges[0].From, ranges[n-1].To))
		ranges = ranges[n:]
	}

	return strings.Join(conditions, " AND ")
}
