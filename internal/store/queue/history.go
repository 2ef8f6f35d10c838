package queue

import (
	"context"
	"slices"

	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// HistoryWrite adds records to the history at the end of a stored message. The payload stays on the server.
type HistoryWrite struct {
	Key     identity.Key
	Keep    int    // bytes of the encoded message that remain before the records
	Records []byte // see wire.AppendRecords
}

// NewHistoryWrite returns the write that adds records to the history of stored. If the history would become too long,
// the write replaces it with a trimmed copy. A caller that has not read the message passes the zero value, so the write
// only appends.
func NewHistoryWrite(key identity.Key, stored wire.Stored, records ...wire.Record) HistoryWrite {
	const wholeMessage = 1 << 30 // more than any message's size, so nothing is cut off

	if len(stored.History)+len(records) <= wire.MaxRecords {
		return HistoryWrite{Key: key, Keep: wholeMessage, Records: wire.AppendRecords(nil, records...)}
	}

	trimmed := wire.Trim(slices.Concat(stored.History, records))

	return HistoryWrite{Key: key, Keep: stored.HistoryOffset, Records: wire.AppendRecords(nil, trimmed...)}
}

// FailureRecord returns a record of an error.
func FailureRecord(kind wire.Kind, err error) wire.Record {
	r := wire.NewRecord(kind)
	r.Error = identity.LastError(err)
	r.Stack = call.StackOf(err)

	return r
}

// recordAction adds an operator's action to the history of messages that the transaction has locked.
func (q *Queue) recordAction(ctx context.Context, tx *store.Tx, keys store.Keys, action wire.Record) error {
	var writes []HistoryWrite
	for key := range keys {
		writes = append(writes, NewHistoryWrite(key, wire.Stored{}, action))
	}

	return q.writeHistories(ctx, tx, writes)
}

// writeHistories changes messages that the transaction has locked. It sends about maxHistoryBytes per statement.
func (q *Queue) writeHistories(ctx context.Context, tx *store.Tx, writes []HistoryWrite) error {
	for len(writes) > 0 {
		n := 0
		for size := 0; n < len(writes) && size < maxHistoryBytes; n++ {
			size += len(writes[n].Records)
		}

		if err := q.statements.WriteHistories(ctx, tx, writes[:n]); err != nil {
			return err
		}

		writes = writes[n:]
	}

	return nil
}

// maxHistoryBytes limits the records in one statement, for servers with a small packet size.
const maxHistoryBytes = 128 << 10
