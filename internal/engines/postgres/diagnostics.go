package postgres

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

var durabilityQueries = []store.RiskQuery{
	{
		Name: "synchronous_commit",
		Query: `SELECT s FROM current_setting('synchronous_commit') AS s
			WHERE s = 'off' OR s = 'local' AND current_setting('synchronous_standby_names') <> ''`,
		Problem: "synchronous_commit is %s, so a crash or failover can lose events that were already acked",
		Fix: "set synchronous_commit = on for the service's connections; check the DSN, " +
			"the role, the database and postgresql.conf",
	},
	{
		Name:    "fsync",
		Query:   `SELECT 'off' WHERE current_setting('fsync') = 'off'`,
		Problem: "fsync is %s, so a power failure can lose acked events and corrupt the database",
		Fix:     "set fsync = on in postgresql.conf and reload the server",
	},
	{
		Name:    "full_page_writes",
		Query:   `SELECT 'off' WHERE current_setting('full_page_writes') = 'off'`,
		Problem: "full_page_writes is %s, so a power failure can corrupt the database",
		Fix:     "set full_page_writes = on in postgresql.conf, unless the storage writes pages atomically",
	},
	{
		Name: "unlogged-tables",
		Query: `SELECT c.oid::regclass::text FROM pg_catalog.pg_class AS c WHERE c.relpersistence = 'u'
			AND (c.oid IN (to_regclass('{ledger}'), to_regclass('{payloads}'),
					to_regclass('{outputs}'), to_regclass('{steps}'))
				OR c.oid IN (SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = to_regclass('{ledger}')))
			ORDER BY 1`,
		Problem: "a crash empties these unlogged tables of the inbox: %s",
		Fix:     "run ALTER TABLE ... SET LOGGED for each table",
	},
}

// DurabilityQueries returns the queries that find risky settings. Each sees the settings of the connection that runs
// it.
func (Engine) DurabilityQueries() []store.RiskQuery { return durabilityQueries }

// OverdueMessages returns the first message of each stalled queue: a queue that has no running lease, although a
// message has been due for longer than age. It reads all messages that have a due_at.
func (Engine) OverdueMessages(ctx context.Context, tx *store.Tx, age time.Duration) ([]identity.Key, error) {
	return store.Rows(ctx, tx, store.ScanValue[identity.Key],
		`SELECT (SELECT p.key FROM {payloads} AS p
			WHERE p.queue = q.queue AND p.due_at IS NOT NULL ORDER BY p.due_at, p.seq LIMIT 1)
		FROM (SELECT queue FROM {payloads} WHERE due_at IS NOT NULL GROUP BY queue
			HAVING min(due_at) < now() - $1::bigint * interval '1 ms'
				AND NOT bool_or(owner IS NOT NULL AND due_at > now())) AS q`,
		age.Milliseconds())
}

// CountKeysFrom counts the records whose keys are at least from, up to limit.
func (Engine) CountKeysFrom(ctx context.Context, tx *store.Tx, from identity.Key, limit int) (int, error) {
	return store.Get[int](ctx, tx,
		`SELECT count(*) FROM (SELECT key FROM {ledger} WHERE key >= $1::uuid ORDER BY key LIMIT $2) AS l`,
		from.String(), limit)
}

// LatestUntimedSources returns the source of each event without a time among the latest events.
// No index orders all events by time, so it merges the ends of two indexes. It skips keys with a future time.
func (Engine) LatestUntimedSources(ctx context.Context, tx *store.Tx, latest int) ([]string, error) {
	now := identity.FirstKeyAt(time.Now())

	return store.Rows(ctx, tx, store.ScanValue[string],
		`SELECT e.source FROM (
			(SELECT true AS untimed, source, processed_at AS at FROM {ledger}
				WHERE {is_untimed} AND processed_at IS NOT NULL ORDER BY processed_at DESC LIMIT $2)
			UNION ALL
			(SELECT false, source, received_at FROM {ledger} WHERE key < $1::uuid ORDER BY key DESC LIMIT $2)
			ORDER BY at DESC LIMIT $2) AS e
		WHERE e.untimed`,
		now.String(), latest)
}
