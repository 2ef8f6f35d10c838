package operator

import (
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// maxLoadedBytes limits the stored messages that are read at once. A larger message is read alone.
const maxLoadedBytes = 4 << 20

// MessageSize is the length of an encoded message.
type MessageSize struct {
	Key   identity.Key
	Bytes int
}

// ScanMessageSize reads the columns key and length.
func ScanMessageSize(rows *sql.Rows, s *MessageSize) error { return rows.Scan(&s.Key, &s.Bytes) }

// TrimPage returns the beginning of a page whose messages may be read at once. It keeps at least one position.
func (o *Operator) TrimPage(ctx context.Context, tx *store.Tx, page []store.Position) ([]store.Position, error) {
	if len(page) <= 1 {
		return page, nil
	}

	keys := KeysOf(page)

	sizes, err := o.MessageSizes(ctx, tx, keys)
	if err != nil {
		return nil, err
	}

	first := chunkBySize(keys, sizes)[0]

	return page[:len(first)], nil
}

// chunkBySize splits keys into consecutive chunks, each with at most maxLoadedBytes of messages or with a single key.
func chunkBySize(keys []identity.Key, sizes []MessageSize) (chunks [][]identity.Key) {
	sizeOf := make(map[identity.Key]int, len(sizes))
	for _, s := range sizes {
		sizeOf[s.Key] = s.Bytes
	}

	var start, bytes int

	for i, key := range keys {
		bytes += sizeOf[key]
		if bytes > maxLoadedBytes && i > start {
			chunks = append(chunks, keys[start:i])
			start = i
			bytes = sizeOf[key]
		}
	}

	return append(chunks, keys[start:])
}
