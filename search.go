package inbox

import (
	"cmp"
	"context"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
)

// MessageQuery selects events for [Inbox.SearchMessages]. Zero fields match everything.
type MessageQuery struct {
	// State limits the search. With StateProcessed it covers only the data that processed events keep, and with another state only
	// stored messages.
	State    State
	Consumer string
	// Error is a case-insensitive substring of the last error.
	Error string
	// Payload is an exact substring of a [Part] of the event's data. Without it, only stored messages are searched.
	Payload string
	// Limit is the largest number of matches that one call returns. The default is 100.
	Limit int
	// Cursor continues the search from where an earlier call stopped.
	Cursor string
}

// Match is an event that a search has found, without its message and topic.
type Match struct {
	Entry
	// Part is the first part of the event's data that has matched.
	Part Part
}

// Part is a part of the data that the inbox keeps of an event. Later versions may add parts.
type Part string

// The parts that [Inbox.SearchMessages] searches.
const (
	PartMessage   Part = operator.PartMessage   // the payload of the stored message
	PartOriginal  Part = operator.PartOriginal  // the payload before an edit, see [Entry].Original
	PartOutput    Part = operator.PartOutput    // the payload of an output
	PartStep      Part = operator.PartStep      // a result of [Once], or the ordering key that a dead letter has blocked
	PartLastError Part = operator.PartLastError // of an event that was given up, see [Entry].Resolution
)

// SearchMessages finds events by their content, for example by an order number or for an erasure request. It searches
// unprocessed messages, then dead letters, then originals and steps, and then outputs. Messages are returned newest first.
//
// Its cost is bounded: one call scans about 5,000 rows. On PostgreSQL and SQLite it also reads the index of unprocessed messages.
// Unless next is empty, rows remain, even if this call has found nothing. Pass next as the Cursor of another call to scan them.
// An event that matches in several parts may be returned by several calls.
func (ib *Inbox) SearchMessages(ctx context.Context, q MessageQuery) (matches []Match, next string, err error) {
	const defaultLimit = 100

	from, ok := operator.ParseBookmark(q.Cursor)

	switch {
	case !ok:
		return nil, "", fmt.Errorf("inbox: MessageQuery.Cursor %q is not from an earlier search", identity.Printable(q.Cursor))
	case q.Limit < 0:
		return nil, "", fmt.Errorf("inbox: MessageQuery.Limit %d must not be negative", q.Limit)
	case Filter{State: q.State}.check() != nil:
		return nil, "", fmt.Errorf("inbox: MessageQuery.State %q is unknown", identity.Printable(string(q.State)))
	}

	found, last, err := operator.For(ib.db).SearchPlaces(ctx, operator.Search{
		State: string(q.State), Consumer: q.Consumer, Error: q.Error, Payload: []byte(q.Payload), Limit: cmp.Or(q.Limit, defaultLimit),
	}, from)
	if err != nil {
		return nil, "", fmt.Errorf("inbox: searching messages: %w", err)
	}

	for _, m := range found {
		matches = append(matches, Match{entryOf(m.Entry), Part(m.Part)})
	}

	return matches, last.Format(), nil
}
