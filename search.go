package inbox

import (
	"cmp"
	"context"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// DeadLetterQuery selects dead letters for [Inbox.SearchDeadLetters]. Zero fields match everything.
type DeadLetterQuery struct {
	Consumer string
	// Error is a case-insensitive substring of the last error.
	Error string
	// Payload is an exact substring of the payload.
	Payload string
	// Limit is the largest number of entries that one call returns. The default is 100.
	Limit int
	// Cursor continues the search from where an earlier call stopped.
	Cursor string
}

// SearchDeadLetters returns matching dead letters, newest first, without their messages and topics.
//
// Its cost is bounded: one call scans up to 5,000 dead letters, or fewer if it has to read large payloads or skip other
// consumers. Unless next is empty, older dead letters remain, even if this call has found none. Pass next as the Cursor of
// another call to scan them.
func (ib *Inbox) SearchDeadLetters(ctx context.Context, q DeadLetterQuery) (entries []Entry, next string, err error) {
	const defaultLimit = 100

	from, ok := parseCursor(q.Cursor)

	switch {
	case !ok:
		return nil, "", fmt.Errorf("inbox: DeadLetterQuery.Cursor %q is not from an earlier search", identity.Printable(q.Cursor))
	case q.Limit < 0:
		return nil, "", fmt.Errorf("inbox: DeadLetterQuery.Limit %d must not be negative", q.Limit)
	}

	search := operator.Search{Consumer: q.Consumer, Error: q.Error, Payload: []byte(q.Payload), Limit: cmp.Or(q.Limit, defaultLimit)}

	found, last, err := operator.For(ib.db).SearchDeadLetters(ctx, search, from)
	if err != nil {
		return nil, "", fmt.Errorf("inbox: searching dead letters: %w", err)
	}

	if last != (store.Position{}) {
		next = fmt.Sprintf(cursorFormat, last.At, last.Seq)
	}

	return entriesOf(found), next, nil
}

const cursorFormat = "%d.%d"

func parseCursor(cursor string) (p store.Position, ok bool) {
	if cursor == "" {
		return store.Position{At: store.Never}, true
	}

	_, err := fmt.Sscanf(cursor, cursorFormat, &p.At, &p.Seq)

	return p, err == nil && p.At > 0 && p.At <= store.Never && cursor == fmt.Sprintf(cursorFormat, p.At, p.Seq)
}
