package operator

import (
	"context"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Search selects events. inbox.MessageQuery documents its fields.
type Search struct {
	State, Consumer, Error string
	Payload                []byte
	Limit                  int
}

// Match is an entry without its message, and the part of its data that has matched.
type Match struct {
	Entry
	Part string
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

// SearchPlaces returns the matches from a bookmark on, each event once, and the bookmark from which to continue.
func (o *Operator) SearchPlaces(
	ctx context.Context, s Search, from Bookmark,
) (found []Match, next Bookmark, err error) {
	wanted := s.Limit
	left := budget{maxScanned, maxScannedBytes, maxMisses}

	for next = from; ; next = (Bookmark{next.Place + 1, beforeFirst}) {
		if !next.IsEnd() && !s.covers(next.Place) {
			continue
		}

		if next.IsEnd() || len(found) == wanted || !left.remains() {
			return found, next, nil
		}

		var more []Match

		s.Limit = wanted - len(found)
		more, next.Position, err = o.searchPlace(ctx, s, next, &left)
		if err != nil {
			return nil, next, err
		}

		for _, m := range more {
			if !slices.ContainsFunc(found, func(earlier Match) bool { return earlier.Key == m.Key }) {
				found = append(found, m)
			}
		}

		if next.Position != (store.Position{}) { // the search has stopped before the end of this place
			return found, next, nil
		}
	}
}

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
