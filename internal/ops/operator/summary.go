package operator

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// SummaryStatements read the facts about stored messages that lists show.
type SummaryStatements interface {
	// Heads returns the first bytes of encoded messages, in any order.
	Heads(ctx context.Context, tx *store.Tx, keys []identity.Key, size int) ([]Head, error)
	// CountBehind counts the messages with an ordering key that are not dead, up to a limit.
	CountBehind(ctx context.Context, tx *store.Tx, keys []identity.Key, limit int) ([]Blockage, error)
}

// Head is the beginning of an encoded message.
type Head struct {
	Key  identity.Key
	Data []byte
}

// ScanHead reads the columns key and data.
func ScanHead(rows *sql.Rows, h *Head) error { return rows.Scan(&h.Key, &h.Data) }

// Blockage is a dead letter's ordering key, and the number of messages that wait for it.
type Blockage struct {
	Key         identity.Key
	OrderingKey store.OrderingKey
	Behind      int64
}

// ScanBlockage reads the columns key, ordering key and count.
func ScanBlockage(rows *sql.Rows, b *Blockage) error {
	return rows.Scan(&b.Key, &b.OrderingKey, &b.Behind)
}

// MaxBehind limits the count of the messages behind a dead letter.
const MaxBehind = 1000

// headSize covers the event, topic and UUID of nearly all messages. For longer ids, heads of up to maxHeadSize are read.
const (
	headSize    = 2048
	maxHeadSize = 8 << 20
)

// Summarize is Find with each message's event, topic and UUID, but without its payload, metadata and history.
func (o *Operator) Summarize(ctx context.Context, keys []identity.Key) ([]Entry, error) {
	return o.find(ctx, keys, func(tx *store.Tx) ([]Entry, error) {
		entries, err := o.entriesOf(ctx, tx, keys, false)
		if err != nil {
			return nil, err
		}

		return entries, o.addHeads(ctx, tx, entries)
	})
}

// find reads the entries of keys on all shards, and describes the keys that they block.
func (o *Operator) find(ctx context.Context, keys []identity.Key, read func(tx *store.Tx) ([]Entry, error)) ([]Entry, error) {
	entries, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]Entry, error) {
		entries, err := read(tx)
		if err != nil {
			return nil, err
		}

		return entries, o.addBlockages(ctx, tx, entries)
	})
	sortByPlace(entries, placesOf(keys))

	return entries, err
}

// selectEntries returns the keys of the entries that meet a condition, and these entries by key.
func selectEntries(entries []Entry, condition func(e Entry) bool) (keys []identity.Key, byKey map[identity.Key]*Entry) {
	byKey = make(map[identity.Key]*Entry)

	for i, e := range entries {
		if condition(e) {
			keys, byKey[e.Key] = append(keys, e.Key), &entries[i]
		}
	}

	return keys, byKey
}

func (o *Operator) addHeads(ctx context.Context, tx *store.Tx, entries []Entry) error {
	keys, byKey := selectEntries(entries, func(e Entry) bool { return e.IsStored })

	for size := headSize; len(keys) > 0; size *= 16 {
		heads, err := o.Heads(ctx, tx, keys, size)
		if err != nil {
			return err
		}

		keys = nil

		for _, h := range heads {
			switch stored, err := wire.DecodeHead(h.Data); {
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

func (o *Operator) addBlockages(ctx context.Context, tx *store.Tx, entries []Entry) error {
	keys, byKey := selectEntries(entries, func(e Entry) bool { return e.Blocking })

	for chunk := range slices.Chunk(keys, scanPage) {
		blockages, err := o.CountBehind(ctx, tx, chunk, MaxBehind)
		if err != nil {
			return err
		}

		for _, b := range blockages {
			byKey[b.Key].OrderingKey, byKey[b.Key].Behind = fmt.Sprintf("#%016x", int64(b.OrderingKey)), b.Behind
		}

		names, err := o.StepsWithPrefix(ctx, tx, chunk, queue.OrderingKeyStep)
		if err != nil {
			return err
		}

		for _, s := range names {
			byKey[s.Key].OrderingKey = string(s.Result)
		}
	}

	return nil
}
