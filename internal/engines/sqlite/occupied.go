package sqlite

import (
	"strconv"

	"github.com/watermill-inbox/inbox/internal/store"
)

// An ordering key is occupied while it has a stored message that is not a dead letter, or a dead letter that blocks the
// key. A new message of an occupied key must not be claimed, because it would overtake the stored messages.

// isFree returns an SQL condition that is true if the ordering key is not occupied.
func isFree(key string) string {
	return `NOT EXISTS (SELECT 1 FROM {payloads} AS p WHERE p.ordering_key = ` + key + ` AND p.dead_at IS NULL)
		AND NOT EXISTS (SELECT 1 FROM {payloads} AS p WHERE p.ordering_key = ` + key + ` AND ` + isBlocking + `)`
}

var (
	claimOneUnlessOccupied = `INSERT INTO {ledger} (key, consumer, source, event_id, event_type, processed_at)
		SELECT ?1, ?2, ?3, ?4, ?5, {stamp} WHERE ` + isFree(`?6`) + ` ON CONFLICT (key) DO NOTHING`
	claimManyUnlessOccupied = `INSERT INTO {ledger} (key, consumer, source, event_id, event_type, processed_at)
		SELECT unhex({0}), {1}, {2}, {3}, {4}, COALESCE(NULLIF(?2, ''), {stamp}) FROM json_each(?1) AS r
		WHERE ` + isFree(`CAST({5} AS INTEGER)`) + ` ON CONFLICT (key) DO NOTHING RETURNING key, processed_at || ''`
)

func columnsWithOrderingKey(e store.Event) []string {
	return append(eventColumns(e), strconv.FormatInt(int64(e.UnlessOccupied), 10))
}

// OccupiedQuery returns a statement that finds the occupied keys.
func (Engine) OccupiedQuery(order []store.OrderingKey, _ store.ShardKey) (string, error) {
	return `SELECT r.value FROM json_each('[` + store.JoinOrderingKeys(order) + `]') AS r WHERE NOT (` +
		isFree(`r.value`) + `)`, nil
}
