package sqlite

import "github.com/watermill-inbox/inbox/internal/ops/operator"

// CopyStatements returns what copies a part to another database, or from there.
func (Engine) CopyStatements(part operator.Part) operator.CopyStatements {
	c := copying[part]
	c.OnConflict = ` ON CONFLICT DO NOTHING`

	return c
}

const (
	readEvents  = `SELECT key, {ms:received_at} * 1000, {ms:processed_at} * 1000, consumer, source, event_id, event_type FROM {ledger} AS l `
	writeEvents = `INSERT INTO {ledger} (key, received_at, processed_at, consumer, source, event_id, event_type) VALUES `

	asStamp = `strftime('%Y-%m-%d %H:%M:%f', ? / 1000 / 1000.0, 'unixepoch')`
	asEvent = `(?, ` + asStamp + `, ` + asStamp + `, ?, ?, ?, ?)`
)

var copying = map[operator.Part]operator.CopyStatements{
	operator.ProcessedEvents:  {Read: readEvents + `WHERE processed_at IS NOT NULL`, Write: writeEvents, Row: asEvent},
	operator.UnfinishedEvents: {Read: readEvents + `WHERE processed_at IS NULL`, Write: writeEvents, Row: asEvent},
	operator.Outputs: {
		Read:  `SELECT key, messages FROM {outputs}`,
		Write: `INSERT INTO {outputs} (key, messages) VALUES `,
		Row:   `(?, ?)`,
	},
	operator.Steps: {
		Read:  `SELECT key, step, result, made_at * 1000 FROM {steps}`,
		Write: `INSERT INTO {steps} (key, step, result, made_at) VALUES `,
		Row:   `(?, ?, ?, ? / 1000)`,
	},
	// Of an ordering key, the message that is due comes first, and then those that were requeued.
	operator.StoredMessages: {
		Read: `SELECT key, queue, ordering_key, due_at * 1000, attempts, dead_at * 1000, last_error, not_before * 1000, rejected, message
			FROM {payloads} ORDER BY due_at IS NULL, NOT requeued, seq`,
		Write: `INSERT INTO {payloads} (key, queue, ordering_key, due_at, attempts, dead_at, last_error, not_before, rejected, message) VALUES `,
		Row:   `(?, ?, ?, ? / 1000, ?, ? / 1000, ?, ? / 1000, ?, ?)`,
	},
}
