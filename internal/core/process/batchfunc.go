package process

import (
	"bytes"
	"context"
	"database/sql"

	"github.com/ThreeDotsLabs/watermill/message"
)

// BatchFunc is a function for many messages of one transaction, see inbox.Batch.
type BatchFunc func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error

// Collector gathers the messages of a shared transaction for a [BatchFunc].
type Collector interface {
	// Collect reports whether it has taken msg, and will call fn before the commit.
	Collect(m *Member, fn *BatchFunc, msg *message.Message) bool
}

// CallBatchFunc calls fn with a copy of msg, unless the collector takes the message for a later call.
func (m *Member) CallBatchFunc(ctx context.Context, fn *BatchFunc, msg *message.Message) error {
	if m.Call.InTx { // under the middleware, the handler already has a copy of the payload
		msg = msg.CopyWithContext()
		msg.Payload = bytes.Clone(msg.Payload)
	}

	if m.Collector != nil && m.Collector.Collect(m, fn, msg) {
		m.steps = nil // the batch reports its call of fn as the handler step instead

		return nil
	}

	return (*fn)(ctx, m.SQL(), []*message.Message{msg.CopyWithContext()})
}
