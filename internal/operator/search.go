package operator

import (
	"bytes"
	"context"
	"database/sql"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/wire"
)

// Search selects dead letters. inbox.DeadLetterQuery documents its fields.
type Search struct {
	Consumer, Error string
	Payload         []byte
	Limit           int
}

// Candidate is a dead letter that a search has scanned.
type Candidate struct {
	store.Position

	LastError string
	BytesRead int
	HasText   bool // in its payload, or elsewhere in the encoded message
}

// ScanCandidate reads the columns time, seq, key, last error, bytes read, and whether the message has the text.
func ScanCandidate(rows *sql.Rows, c *Candidate) error {
	return rows.Scan(&c.At, &c.Seq, &c.Key, &c.LastError, &c.BytesRead, &c.HasText)
}

// No index can find a substring, so one call scans a limited number of dead letters and bytes.
const (
	scanPage        = 250
	maxScanned      = 5_000
	maxScannedBytes = 32 << 20
	// maxMisses limits the candidates whose entries are read but do not match, such as another consumer's. Each costs about three
	// times as much as a scanned row.
	maxMisses = 1_500
)

// SearchDeadLetters returns matching dead letters without their messages, newest first, and the position from which to
// continue. That position is zero if all dead letters have been scanned.
func (o *Operator) SearchDeadLetters(ctx context.Context, s Search, from store.Position) (found []Entry, next store.Position, err error) {
	var matches []listed

	err = o.db.EachShard(ctx, func(shard *store.DB) error {
		more, reached, err := For(shard).searchShard(ctx, s, from)
		if matches = append(matches, more...); comparePositions(reached, next) > 0 {
			next = reached // all shards are scanned down to here
		}

		return err
	})

	slices.SortFunc(matches, func(a, b listed) int { return comparePositions(b.position, a.position) })

	if matches = slices.DeleteFunc(matches, func(m listed) bool { return comparePositions(m.position, next) < 0 }); len(matches) > s.Limit {
		matches, next = matches[:s.Limit], matches[s.Limit-1].position
	}

	for _, m := range matches {
		found = append(found, m.entry)
	}

	return found, next, err
}

func (o *Operator) searchShard(ctx context.Context, s Search, from store.Position) (found []listed, next store.Position, err error) {
	err = o.db.Read(ctx, func(tx *store.Tx) error {
		found, next = nil, from

		for rows, size, misses := 0, 0, 0; rows < maxScanned && size < maxScannedBytes && misses < maxMisses; rows += scanPage {
			page, err := o.ScanDeadLetters(ctx, tx, next, scanPage, s.Payload)
			if err != nil {
				return err
			}

			matches, read, err := o.readMatches(ctx, tx, s, page, s.Limit-len(found))
			if err != nil {
				return err
			}

			misses += read - len(matches)

			for _, c := range page {
				if len(found) == s.Limit {
					return nil
				}

				if e, ok := matches[c.Key]; ok {
					found = append(found, listed{c.Position, e})
				}

				next, size = c.Position, size+c.BytesRead
			}

			if len(page) < scanPage {
				next = store.Position{}

				break
			}
		}

		return nil
	})

	return found, next, err
}

// readMatches returns the entries of the candidates that match, and the number of entries read. It may stop once it has the
// wanted number.
func (o *Operator) readMatches(ctx context.Context, tx *store.Tx, s Search, page []Candidate, wanted int) (map[identity.Key]Entry, int, error) {
	var (
		keys      []identity.Key
		read      int
		largest   = 1
		errorText = strings.ToLower(s.Error)
		matches   = make(map[identity.Key]Entry)
	)

	for _, c := range page {
		if c.HasText && (errorText == "" || strings.Contains(strings.ToLower(c.LastError), errorText)) {
			keys, largest = append(keys, c.Key), max(largest, c.BytesRead)
		}
	}

	for chunk := range slices.Chunk(keys, max(maxScannedBytes/largest, 1)) {
		if len(matches) >= wanted {
			break
		}

		entries, err := o.entriesOf(ctx, tx, chunk, len(s.Payload) > 0)
		if err != nil {
			return nil, 0, err
		}

		read += len(entries)

		for _, e := range entries {
			if s.matches(e) {
				e.Stored = wire.Stored{Event: e.Event}
				matches[e.Key] = e
			}
		}
	}

	return matches, read, nil
}

func (s Search) matches(e Entry) bool {
	return !e.DeadAt.IsZero() && (s.Consumer == "" || identity.Printable(e.Event.Consumer) == identity.Printable(s.Consumer)) &&
		(len(s.Payload) == 0 || e.Message != nil && bytes.Contains(e.Message.Payload, s.Payload))
}
