package mysql

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

var durabilityQueries = []store.RiskQuery{
	{
		Name:    "innodb_flush_log_at_trx_commit",
		Query:   `SELECT @@innodb_flush_log_at_trx_commit FROM DUAL WHERE @@innodb_flush_log_at_trx_commit IN (0, 2)`,
		Problem: "innodb_flush_log_at_trx_commit is %s, so a power failure can lose events that were already acked",
		Fix:     "run SET GLOBAL innodb_flush_log_at_trx_commit = 1, and set it in the server's configuration",
	},
	{
		Name:    "sync_binlog",
		Query:   `SELECT @@sync_binlog FROM DUAL WHERE @@log_bin AND @@sync_binlog <> 1`,
		Problem: "sync_binlog is %s, so after a power failure acked events can be rolled back or missing on replicas",
		Fix:     "run SET GLOBAL sync_binlog = 1, and set it in the server's configuration",
	},
	{
		Name:  "binlog_format",
		Query: `SELECT @@binlog_format FROM DUAL WHERE @@log_bin AND @@sql_log_bin AND @@binlog_format = 'STATEMENT'`,
		Problem: "binlog_format is %s, so the server refuses the inbox's writes at READ " +
			"COMMITTED, and no message can be stored or purged",
		Fix: "run SET GLOBAL binlog_format = 'ROW', set it in the server's configuration, and restart the services",
	},
	{
		Name:    "innodb_doublewrite",
		Query:   `SELECT 'off' FROM DUAL WHERE CONCAT(@@innodb_doublewrite) IN ('0', 'OFF', 'FALSE')`,
		Problem: "innodb_doublewrite is %s, so a power failure can corrupt the database",
		Fix: "set innodb_doublewrite = ON in the server's configuration, unless " +
			"the storage writes pages atomically",
	},
	{
		Name: "storage-engine",
		Query: `SELECT t.TABLE_NAME
			FROM information_schema.TABLES AS t JOIN information_schema.ENGINES AS e ON e.ENGINE = t.ENGINE
			WHERE t.TABLE_SCHEMA = DATABASE() AND t.TABLE_TYPE = 'BASE TABLE' AND e.TRANSACTIONS = 'NO'
			ORDER BY t.TABLE_NAME`,
		Problem: "a rollback does not undo writes to these tables, so a retry repeats the writes: %s",
		Fix:     "run ALTER TABLE ... ENGINE = InnoDB for each table that handlers write to",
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
			HAVING MIN(due_at) < {now} - INTERVAL ? MICROSECOND
				AND MAX(owner IS NOT NULL AND due_at > {now}) = 0) AS q`,
		age.Microseconds())
}

// CountKeysFrom counts the records whose keys are at least from, up to limit.
func (Engine) CountKeysFrom(ctx context.Context, tx *store.Tx, from identity.Key, limit int) (int, error) {
	return store.Get[int](ctx, tx,
		`SELECT COUNT(*) FROM (SELECT l.key FROM {ledger} AS l FORCE INDEX (PRIMARY) WHERE l.key >= ? LIMIT ?) AS e`,
		from[:], limit)
}

// LatestUntimedSources returns the source of each event without a time among the latest events.
// The index has all events, so testing the key before the LIMIT could read the whole index.
func (Engine) LatestUntimedSources(ctx context.Context, tx *store.Tx, latest int) ([]string, error) {
	return store.Rows(ctx, tx, store.ScanValue[string],
		`SELECT e.source FROM (SELECT l.key, l.source FROM {ledger} AS l FORCE INDEX (processed)
			WHERE l.processed_at IS NOT NULL ORDER BY l.processed_at DESC LIMIT ?) AS e
		WHERE e.key >= X'80'`,
		latest)
}
