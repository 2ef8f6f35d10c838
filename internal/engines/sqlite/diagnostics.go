package sqlite

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

var durabilityQueries = []store.RiskQuery{
	{
		Name: "synchronous",
		Query: `SELECT CASE synchronous WHEN 0 THEN 'OFF' ELSE 'NORMAL' END FROM pragma_synchronous
			WHERE synchronous < 2`,
		Problem: "synchronous is %s, so a power failure can lose events that were already acked",
		Fix:     "set it to FULL in the DSN; with modernc.org/sqlite: _pragma=synchronous(full)",
	},
	{
		Name:    "journal_mode",
		Query:   `SELECT journal_mode FROM pragma_journal_mode WHERE journal_mode IN ('off', 'memory')`,
		Problem: "journal_mode is %s, so a crash can corrupt or lose the database",
		Fix:     "use a database file in WAL mode; with modernc.org/sqlite: _pragma=journal_mode(wal)",
	},
}

// DurabilityQueries returns the queries that find risky settings. Each sees the settings of the connection that runs
// it.
func (Engine) DurabilityQueries() []store.RiskQuery { return durabilityQueries }

// OverdueMessages returns the first message of each stalled queue: a queue that has no running lease, although a
// message has been due for longer than age. It reads all messages that have a due_at.
//
// For a leased message, due_at is the end of the lease. max(condition) is true if any row meets the condition.
func (Engine) OverdueMessages(ctx context.Context, tx *store.Tx, age time.Duration) ([]identity.Key, error) {
	return store.Rows(ctx, tx, store.ScanValue[identity.Key],
		`SELECT (SELECT p.key FROM {payloads} AS p
			WHERE p.queue = q.queue AND p.due_at IS NOT NULL ORDER BY p.due_at, p.seq LIMIT 1)
		FROM (SELECT queue FROM {payloads} WHERE due_at IS NOT NULL GROUP BY queue
			HAVING min(due_at) < {now} - ?1 AND NOT max(owner IS NOT NULL AND due_at > {now})) AS q`,
		age.Milliseconds())
}

// CountKeysFrom counts the records whose keys are at least from, up to limit.
func (Engine) CountKeysFrom(ctx context.Context, tx *store.Tx, from identity.Key, limit int) (int, error) {
	return store.Get[int](ctx, tx,
		`SELECT count(*) FROM (SELECT key FROM {ledger} WHERE key >= ?1 LIMIT ?2)`,
		from[:], limit)
}

// LatestUntimedSources returns the source of each event without a time among the latest events.
// No index orders all events by time, so it merges the ends of two indexes. It skips keys with a future time.
func (Engine) LatestUntimedSources(ctx context.Context, tx *store.Tx, latest int) ([]string, error) {
	now := identity.FirstKeyAt(time.Now())

	return store.Rows(ctx, tx, store.ScanValue[string],
		`SELECT source FROM (
			SELECT * FROM (SELECT true AS untimed, source, processed_at AS at FROM {ledger} INDEXED BY {:untimed}
				WHERE key >= x'80' AND processed_at IS NOT NULL ORDER BY processed_at DESC LIMIT ?2)
			UNION ALL
			SELECT * FROM (SELECT false, source, received_at FROM {ledger} WHERE key < ?1 ORDER BY key DESC LIMIT ?2)
			ORDER BY at DESC LIMIT ?2)
		WHERE untimed`,
		now[:], latest)
}
