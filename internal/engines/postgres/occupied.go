package postgres

import (
	"strconv"

	"github.com/watermill-inbox/inbox/internal/store"
)

// An ordering key is occupied while it has a stored message that is not a dead letter, or a dead letter that blocks the
// key. A new message of an occupied key must not be claimed, because it would overtake the stored messages.

// isFree returns an SQL condition that is true if the ordering key is not occupied.
func isFree(key string) string {
	return hasNone(key, `p.dead_at IS NULL`) + ` AND ` + hasNone(key, isBlocking)
}

// hasNone returns an SQL condition that is true if the ordering key has no message p in the partial index with this
// predicate.
//
// The query must use that index, because a plan made for an empty table would scan a whole backlog for each message. A
// claim cannot afford a round trip for useIndexes. So the predicate is repeated with an alternative that looks
// expensive and never runs. For an index scan, the planner drops that clause, because the index's predicate implies it.
// For a table scan, it adds the cost of hashing the series, and so prefers the index.
func hasNone(key, predicate string) string {
	return `(SELECT true FROM {payloads} AS p WHERE p.ordering_key = ` + key + ` AND ` + predicate + `
		AND (` + predicate + ` OR p.seq IN (SELECT generate_series(1, 10000))) LIMIT 1) IS NULL`
}

var (
	claimOneUnlessOccupied = `INSERT INTO {ledger} (key, consumer, source, event_id, event_type, fingerprint, processed_at)
		SELECT $1::uuid, $2::text, $3::text, $4::text, $5::text || {limit_idle}, $6::integer, now()
		WHERE ` + isFree(`$7::bigint`) + `
		ON CONFLICT (key) DO NOTHING`

	claimManyUnlessOccupied = `WITH ` + limitLockWait + `, requested (lock_timeout) AS (SELECT $8::integer), claimed AS (
			INSERT INTO {ledger} (key, consumer, source, event_id, event_type, fingerprint, processed_at)
			SELECT e.key, e.consumer, e.source, e.id, e.type, e.fingerprint, now()
			FROM unnest($1::uuid[], $2::text[], $3::text[], $4::text[], $5::text[], $6::int[], $7::bigint[])
				AS e (key, consumer, source, id, type, fingerprint, ordering_key)
			WHERE (SELECT setting FROM limited) IS NOT NULL AND ` + isFree(`e.ordering_key`) + `
			ON CONFLICT (key) DO NOTHING RETURNING key
		)
		SELECT {keys}, ` + claimStamp + ` || ` + restoreLockWait + `, ` + setLockTimeout + ` FROM claimed`
)

func columnsWithOrderingKey(e store.Event) []string {
	return append(eventColumns(e), strconv.FormatInt(int64(e.UnlessOccupied), 10))
}

// OccupiedQuery returns a statement that finds the occupied keys.
func (Engine) OccupiedQuery(order []store.OrderingKey, _ store.ShardKey) (string, error) {
	return `SELECT k.ordering_key FROM unnest(ARRAY[` +
		store.JoinOrderingKeys(order) + `]::bigint[]) AS k (ordering_key)
		WHERE NOT (` + isFree(`k.ordering_key`) + `)`, nil
}
