package mysql

import "github.com/watermill-inbox/inbox/internal/ops/operator"

// CopyStatements returns the statements that read and write a part of the inbox when it is copied between databases.
func (Engine) CopyStatements(part operator.Part) operator.CopyStatements {
	c := copying[part]
	c.Ends = []string{` ON DUPLICATE KEY UPDATE "key" = "key"`}

	return c
}

// copying has the statements for each part. Read selects all rows. An INSERT consists of Write, one Row for each copied
// row, and an element of Ends. Times are copied as microseconds since 1970, so that any engine can read them.
var copying = map[operator.Part]operator.CopyStatements{
	operator.ProcessedEvents: {
		Read:  readEvents + `WHERE l.processed_at IS NOT NULL`,
		Write: writeEvents,
		Row:   asEvent,
	},
	operator.UnfinishedEvents: {Read: readEvents + `WHERE l.processed_at IS NULL`, Write: writeEvents, Row: asEvent},
	operator.Outputs: {
		Read:  `SELECT o.key, o.messages, o.stamp, ` + micros("o.waits_since") + `, o.last_error FROM {outputs} AS o`,
		Write: `INSERT INTO {outputs} ("key", messages, stamp, waits_since, last_error) VALUES `,
		Row:   `(?, ?, ?, ` + timeArgument + `, ?)`,
	},
	operator.Steps: {
		Read:  `SELECT s.key, s.step, s.result, ` + micros("s.made_at") + ` FROM {steps} AS s`,
		Write: `INSERT INTO {steps} ("key", step, result, made_at) VALUES `,
		Row:   `(?, ?, ?, ` + timeArgument + `)`,
	},
	// The columns seq and requeued are not copied, so the order of the rows has to carry the order of each ordering
	// key: the due message comes first, followed by the requeued messages and then by the others.
	operator.StoredMessages: {
		Read: `SELECT p.key, p.queue, p.ordering_key, ` + micros("p.due_at") + `, p.attempts, ` +
			micros("p.dead_at") + `, p.last_error,
			` + micros("p.not_before") + `, p.rejected, p.message
			FROM {payloads} AS p ORDER BY p.due_at IS NULL, NOT p.requeued, p.seq`,
		Write: `INSERT INTO {payloads}
			("key", queue, ordering_key, due_at, attempts, dead_at, last_error, not_before, rejected, message) VALUES `,
		Row: `(?, ?, ?, ` + timeArgument + `, ?, ` + timeArgument + `, ?, ` + timeArgument + `, ?, ?)`,
	},
}

var readEvents = `SELECT l.key, ` + micros("l.received_at") + `, ` + micros("l.processed_at") +
	`, l.consumer, l.source, l.event_id, l.event_type FROM {ledger} AS l `

const (
	writeEvents = `INSERT INTO {ledger}
		("key", received_at, processed_at, consumer, source, event_id, event_type) VALUES `
	asEvent = `(?, ` + timeArgument + `, ` + timeArgument + `, ?, ?, ?, ?)`
)
