package sqlite

import (
	"cmp"
	"context"

	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

var _ operator.FileLocker = Engine{}

// FileLockedByReads returns the path of the inbox's file, or "" if the database is in WAL mode or in memory.
func (Engine) FileLockedByReads(ctx context.Context, tx *store.Tx) (string, error) {
	return store.Get[string](ctx, tx,
		`SELECT file FROM pragma_database_list, pragma_journal_mode(?1) WHERE name = ?1 AND journal_mode <> 'wal'`,
		cmp.Or(tx.Tables.Ledger.Schema, "main"))
}

// CopyStatements returns the statements that read and write a part of the inbox when it is copied between databases.
func (Engine) CopyStatements(part operator.Part) operator.CopyStatements {
	c := copying[part]
	if c.Ends == nil {
		c.Ends = []string{` ON CONFLICT DO NOTHING`}
	}

	return c
}

// copying has the statements for each part. Read selects all rows. An INSERT consists of Write, one Row for each copied
// row, and an element of Ends. Times are copied as microseconds since 1970, so that any engine can read them.
var copying = map[operator.Part]operator.CopyStatements{
	operator.ProcessedEvents:  {Read: readEvents + `WHERE processed_at IS NOT NULL`, Write: writeEvents, Row: asEvent},
	operator.UnfinishedEvents: {Read: readEvents + `WHERE processed_at IS NULL`, Write: writeEvents, Row: asEvent},
	operator.Outputs: {
		Read: `SELECT o.key, o.messages, w.stamp, w.waits_since * 1000, w.last_error
			FROM {outputs} AS o LEFT JOIN {waiting} AS w ON w.key = o.key`,
		Write: `WITH r (key, messages, stamp, waits_since, last_error) AS (VALUES `,
		Row:   `(?, ?, ?, ? / 1000, ?)`,
		Ends: []string{
			`) INSERT INTO {waiting} (key, stamp, waits_since, last_error)
				SELECT key, stamp, waits_since, last_error FROM r
				WHERE stamp IS NOT NULL AND NOT EXISTS (SELECT 1 FROM {outputs} AS o WHERE o.key = r.key)`,
			`) INSERT INTO {outputs} (key, messages) SELECT key, messages FROM r WHERE true ON CONFLICT DO NOTHING`,
		},
	},
	operator.Steps: {
		Read:  `SELECT key, step, result, made_at * 1000 FROM {steps}`,
		Write: `INSERT INTO {steps} (key, step, result, made_at) VALUES `,
		Row:   `(?, ?, ?, ? / 1000)`,
	},
	// The columns seq and requeued are not copied, so the order of the rows has to carry the order of each ordering
	// key: the due message comes first, followed by the requeued messages and then by the others.
	operator.StoredMessages: {
		Read: `SELECT key, queue, ordering_key, due_at * 1000, attempts, dead_at * 1000, last_error,
				not_before * 1000, rejected, message
			FROM {payloads} ORDER BY due_at IS NULL, NOT requeued, seq`,
		Write: `INSERT INTO {payloads}
			(key, queue, ordering_key, due_at, attempts, dead_at, last_error, not_before, rejected, message) VALUES `,
		Row: `(?, ?, ?, ? / 1000, ?, ? / 1000, ?, ? / 1000, ?, ?)`,
	},
}

const (
	readEvents = `SELECT key, {ms:received_at} * 1000, {ms:processed_at} * 1000, consumer, source, event_id, event_type
		FROM {ledger} AS l `
	writeEvents = `INSERT INTO {ledger}
		(key, received_at, processed_at, consumer, source, event_id, event_type) VALUES `

	asTime  = `strftime('%Y-%m-%d %H:%M:%f', ? / 1000 / 1000.0, 'unixepoch')`
	asEvent = `(?, ` + asTime + `, ` + asTime + `, ?, ?, ?, ?)`
)
