package postgres

import "github.com/watermill-inbox/inbox/internal/ops/operator"

// CopyStatements returns the statements that read and write a part of the inbox when it is copied between databases.
func (Engine) CopyStatements(part operator.Part) operator.CopyStatements {
	c := copying[part]
	c.Ends = []string{` ON CONFLICT DO NOTHING`}

	return c
}

// copying has the statements for each part. Read selects all rows. An INSERT consists of Write, one Row for each copied
// row, and an element of Ends. Times are copied as microseconds since 1970, so that any engine can read them.
var copying = map[operator.Part]operator.CopyStatements{
	operator.ProcessedEvents:  {Read: readEvents + `WHERE processed_at IS NOT NULL`, Write: writeEvents, Row: asEvent},
	operator.UnfinishedEvents: {Read: readEvents + `WHERE processed_at IS NULL`, Write: writeEvents, Row: asEvent},
	operator.Outputs: {
		Read: `SELECT uuid_send(key), messages, stamp, (extract(epoch FROM waits_since) * 1000000)::bigint, last_error
			FROM {outputs}`,
		Write: `INSERT INTO {outputs} (key, messages, stamp, waits_since, last_error) VALUES `,
		Row:   `(` + asKey + `, ?::bytea, ?::bigint, ` + asTime + `, ?::text)`,
	},
	operator.Steps: {
		Read:  `SELECT uuid_send(key), step, result, (extract(epoch FROM made_at) * 1000000)::bigint FROM {steps}`,
		Write: `INSERT INTO {steps} (key, step, result, made_at) VALUES `,
		Row:   `(` + asKey + `, ?::text, ?::bytea, ` + asTime + `)`,
	},
	// The columns seq and requeued are not copied, so the order of the rows has to carry the order of each ordering
	// key: the due message comes first, followed by the requeued messages and then by the others.
	operator.StoredMessages: {
		Read: `SELECT uuid_send(key), uuid_send(queue), ordering_key,
				(extract(epoch FROM due_at) * 1000000)::bigint, attempts,
				(extract(epoch FROM dead_at) * 1000000)::bigint, last_error,
				(extract(epoch FROM not_before) * 1000000)::bigint, rejected::int, message
			FROM {payloads} ORDER BY due_at IS NULL, NOT requeued, seq`,
		Write: `INSERT INTO {payloads}
			(key, queue, ordering_key, due_at, attempts, dead_at, last_error, not_before, rejected, message) VALUES `,
		Row: asStored,
	},
}

const (
	readEvents = `SELECT uuid_send(key), (extract(epoch FROM received_at) * 1000000)::bigint,
		(extract(epoch FROM processed_at) * 1000000)::bigint, consumer, source, event_id, event_type
		FROM {ledger} `
	writeEvents = `INSERT INTO {ledger}
		(key, received_at, processed_at, consumer, source, event_id, event_type) VALUES `

	asKey = `encode(?::bytea, 'hex')::uuid` // drivers differ in how they send a uuid
)

var (
	asTime   = timeFromMicros("?")
	asEvent  = `(` + asKey + `, ` + asTime + `, ` + asTime + `, ?::text, ?::text, ?::text, ?::text)`
	asStored = `(` + asKey + `, ` + asKey + `, ?::bigint, ` + asTime + `, ?::bigint, ` + asTime +
		`, ?::text, ` + asTime + `, ?::bigint <> 0, ?::bytea)`
)
