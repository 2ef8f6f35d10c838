package operator

import (
	"context"
	"database/sql"
	"errors"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Summarize returns the events with the given keys, in the same order. It reads each message's event, topic and UUID,
// but not its payload, metadata or history.
func (o *Operator) Summarize(ctx context.Context, keys []identity.Key) ([]Entry, error) {
	return o.find(ctx, keys, func(tx *store.Tx) ([]Entry, error) {
		entries, err := o.entriesOf(ctx, tx, keys, withoutMessages)
		if err != nil {
			return nil, err
		}

		return entries, o.addHeads(ctx, tx, entries)
	})
}

// headSize covers the event, topic and UUID of nearly all messages. For longer ids, heads of up to maxHeadSize are
// read.
const (
	headSize    = 2048
	maxHeadSize = 8 << 20
)

// addHeads decodes the head of each entry's stored message: its beginning, which has the event, topic and UUID. If a
// head turns out to be cut off, addHeads reads it again with a larger size.
func (o *Operator) addHeads(ctx context.Context, tx *store.Tx, entries []Entry) error {
	keys, byKey := selectEntries(entries, func(e Entry) bool { return e.IsStored })

	for size := headSize; len(keys) > 0; size *= 16 {
		heads, err := o.Heads(ctx, tx, keys, size)
		if err != nil {
			return err
		}

		keys = nil

		for _, h := range heads {
			stored, err := wire.DecodeHead(h.Data)

			switch {
			case err == nil:
				byKey[h.Key].Stored = stored
			case errors.Is(err, wire.ErrTruncated) && len(h.Data) == size && size < maxHeadSize:
				keys = append(keys, h.Key)
			default:
				byKey[h.Key].noteUnreadable(err)
			}
		}
	}

	return nil
}

// Head is the beginning of an encoded message.
type Head struct {
	Key  identity.Key
	Data []byte
}

// ScanHead reads the columns key and data.
func ScanHead(rows *sql.Rows, h *Head) error { return rows.Scan(&h.Key, &h.Data) }
