package operator

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// Search selects events. inbox.MessageQuery documents its fields.
type Search struct {
	State, Consumer, Error string
	Payload                []byte
	Limit                  int
}

// Candidate is a row that a search has scanned.
type Candidate struct {
	store.Position

	LastError string
	BytesRead int
	HasText   bool // the text is somewhere in the row's data, not necessarily in a payload; true for an empty text
}

// ScanCandidate reads the columns time, seq, key, last error, bytes read, and whether the message has the text.
func ScanCandidate(rows *sql.Rows, c *Candidate) error {
	return rows.Scan(&c.At, &c.Seq, &c.Key, &c.LastError, &c.BytesRead, &c.HasText)
}

// No index can find a substring, so one call scans a limited number of rows and bytes.
const (
	scanPage        = 250
	maxScanned      = 5_000
	maxScannedBytes = 32 << 20
	// maxMisses limits the candidates whose entries are read but do not match, such as another consumer's. Each costs
	// about three times as much as a scanned row.
	maxMisses = 1_500
)

// budget is the work that a call may still do on each shard.
type budget struct{ rows, bytes, misses int }

func (b budget) remains() bool { return b.rows > 0 && b.bytes > 0 && b.misses > 0 }

// SearchDeadLetters returns matching dead letters without their messages, newest first, and the position from which to
// continue. That position is zero if all dead letters have been scanned.
func (o *Operator) SearchDeadLetters(
	ctx context.Context, s Search, from store.Position,
) (found []Entry, next store.Position, err error) {
	s.State = stateDead
	left := budget{maxScanned, maxScannedBytes, maxMisses}

	matches, next, err := o.searchPlace(ctx, s, Bookmark{InDeadLetters, from}, &left)
	for _, m := range matches {
		found = append(found, m.Entry)
	}

	return found, next, err
}

// searchPlace returns the matches in one place, and the position from which to continue there, or zero. It lowers the
// budget by the work of the busiest shard.
func (o *Operator) searchPlace(
	ctx context.Context, s Search, from Bookmark, left *budget,
) (matches []Match, next store.Position, err error) {
	initial := *left

	err = o.db.EachShard(ctx, func(shard *store.DB) error {
		more, reached, rest, err := For(shard).searchShard(ctx, s, from, initial)
		matches = append(matches, more...)
		if comparePositions(reached, next) > 0 {
			next = reached // all shards are scanned down to here
		}

		*left = budget{min(left.rows, rest.rows), min(left.bytes, rest.bytes), min(left.misses, rest.misses)}

		return err
	})

	slices.SortFunc(matches, func(a, b Match) int { return comparePositions(b.position, a.position) })

	// Drop the matches below next. Some shard has not been scanned that far, so the next call finds them again.
	matches = slices.DeleteFunc(matches, func(m Match) bool { return comparePositions(m.position, next) < 0 })
	if len(matches) > s.Limit {
		next = matches[s.Limit-1].position
		matches = matches[:s.Limit]
	}

	return matches, next, err
}

func (o *Operator) searchShard(
	ctx context.Context, s Search, from Bookmark, initial budget,
) (found []Match, next store.Position, left budget, err error) {
	err = o.db.Read(ctx, func(tx *store.Tx) error {
		found = nil // the transaction may be retried
		next = from.Position
		left = initial
		scan := o.scannerOf(ctx, tx, from.Place, s.scannedText(from.Place))

		for left.remains() {
			page, err := scan(next)
			if err != nil {
				return err
			}

			matches, read, err := o.readMatches(ctx, tx, s, from.Place, page, s.Limit-len(found))
			if err != nil {
				return err
			}

			left.rows -= len(page)
			left.misses -= read - len(matches)

			for _, c := range page {
				if len(found) == s.Limit {
					return nil
				}

				if m, ok := matches[c.Key]; ok {
					m.position = c.Position
					found = append(found, m)
					delete(matches, c.Key) // an event may have several steps
				}

				next = c.Position
				left.bytes -= c.BytesRead
			}

			if len(page) < scanPage { // the place has been scanned to its end
				next = store.Position{}

				break
			}
		}

		return nil
	})

	return found, next, left, err
}

// readMatches returns the candidates that match, and the number of entries read. It may stop once it has the wanted
// number.
func (o *Operator) readMatches(
	ctx context.Context, tx *store.Tx, s Search, place Place, page []Candidate, wanted int,
) (map[identity.Key]Match, int, error) {
	var (
		keys      []identity.Key
		read      int
		largest   = 1
		isMessage = place == InUnfinished || place == InDeadLetters
		errorText = strings.ToLower(s.Error)
		filter    = Filter{State: s.State, Consumer: s.Consumer}
		matches   = make(map[identity.Key]Match)
	)

	hasError := func(lastError string) bool {
		return errorText == "" || strings.Contains(strings.ToLower(lastError), errorText)
	}

	// The scan of messages has read their last errors. In the other places, only the entries have the last errors, so
	// these are checked below.
	for _, c := range page {
		if c.HasText && (!isMessage || hasError(c.LastError)) {
			keys = append(keys, c.Key)
			largest = max(largest, c.BytesRead)
		}
	}

	// Size the chunks so that about maxScannedBytes of messages are loaded at once.
	for chunk := range slices.Chunk(slices.Compact(keys), max(maxScannedBytes/largest, 1)) {
		if len(matches) >= wanted {
			break
		}

		entries, err := o.entriesOf(ctx, tx, chunk, isMessage && len(s.Payload) > 0)
		if err != nil {
			return nil, 0, err
		}

		for _, e := range entries {
			if len(matches) >= wanted {
				break
			}

			read++
			if !filter.matches(e) || (!isMessage && !hasError(e.LastError)) {
				continue
			}

			part, err := o.findPart(ctx, tx, place, e, s.Payload)
			if err != nil {
				return nil, 0, err
			}

			if part != "" {
				e.Stored = wire.Stored{Event: e.Event} // drop the message, which may be large
				matches[e.Key] = Match{e, part}
			}
		}
	}

	return matches, read, nil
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

// headSize covers the event, topic and UUID of nearly all messages. For longer ids, heads of up to maxHeadSize are
// read.
const (
	headSize    = 2048
	maxHeadSize = 8 << 20
)

// Summarize returns the events with the given keys, in the same order. It reads each message's event, topic and UUID,
// but not its payload, metadata or history.
func (o *Operator) Summarize(ctx context.Context, keys []identity.Key) ([]Entry, error) {
	return o.find(ctx, keys, func(tx *store.Tx) ([]Entry, error) {
		entries, err := o.entriesOf(ctx, tx, keys, false)
		if err != nil {
			return nil, err
		}

		return entries, o.addHeads(ctx, tx, entries)
	})
}

// find reads the entries of keys on all shards, and describes the ordering keys that they block.
func (o *Operator) find(
	ctx context.Context, keys []identity.Key, read func(tx *store.Tx) ([]Entry, error),
) ([]Entry, error) {
	entries, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]Entry, error) {
		entries, err := read(tx)
		if err != nil {
			return nil, err
		}

		return entries, o.addBlockages(ctx, tx, entries)
	})
	sortLike(keys, entries)

	return entries, err
}

// selectEntries returns the keys of the entries that meet a condition, and these entries by key.
func selectEntries(entries []Entry, condition func(e Entry) bool) (keys []identity.Key, byKey map[identity.Key]*Entry) {
	byKey = make(map[identity.Key]*Entry)

	for i, e := range entries {
		if condition(e) {
			keys = append(keys, e.Key)
			byKey[e.Key] = &entries[i]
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

func (o *Operator) addBlockages(ctx context.Context, tx *store.Tx, entries []Entry) error {
	keys, byKey := selectEntries(entries, func(e Entry) bool { return e.Blocking })

	for chunk := range slices.Chunk(keys, scanPage) {
		blockages, err := o.CountBehind(ctx, tx, chunk, MaxBehind)
		if err != nil {
			return err
		}

		// Show the ordering key as a number, unless its name is found below.
		for _, b := range blockages {
			byKey[b.Key].OrderingKey = fmt.Sprintf("#%016x", int64(b.OrderingKey))
			byKey[b.Key].Behind = b.Behind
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
