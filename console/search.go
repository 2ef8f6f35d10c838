package console

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
)

// searchPage lists the dead letters that match a query, newest first.
type searchPage struct {
	inbox.DeadLetterQuery
	Entries []inbox.Entry
	Next    string // the cursor for older dead letters, or ""
}

// search scans only the newest dead letters at first. A continued search goes on until it finds a match or scanTimeout passes.
func (c *console) search(ctx context.Context, r *http.Request) (any, error) {
	field := func(name string) string { return strings.TrimSpace(r.FormValue(name)) }
	q := inbox.DeadLetterQuery{Consumer: field("consumer"), Error: field("error"), Payload: field("payload"), Cursor: field("cursor"), Limit: maxListed}

	if q.Payload != "" && !c.allows(r, mayReadPayloads) { // even the number of matches would reveal a payload, guess by guess
		return nil, errForbidden
	}

	p := searchPage{DeadLetterQuery: q}

	for began := time.Now(); ; q.Cursor = p.Next {
		var err error
		if p.Entries, p.Next, err = c.ib.SearchDeadLetters(ctx, q); err != nil {
			return nil, err
		}

		if len(p.Entries) > 0 || p.Next == "" || p.Cursor == "" || time.Since(began) > scanTimeout {
			return p, nil
		}
	}
}

// blockedPage lists the dead letters that block an ordering key.
type blockedPage struct {
	Entries []inbox.Entry
	More    bool // there may be more
}

// blocked reads at most maxRead dead letters, because no index finds the blocked keys of one consumer.
func (c *console) blocked(ctx context.Context, r *http.Request) (any, error) {
	found, err := collect(c.ib.Entries(ctx, inbox.Filter{State: inbox.StateDead, Blocking: true, Brief: true, Limit: maxRead}))
	more := len(found) == maxRead

	if consumer := r.FormValue("consumer"); consumer != "" {
		found = slices.DeleteFunc(found, func(e inbox.Entry) bool { return e.Event.Consumer != consumer })
	}

	slices.SortFunc(found, func(a, b inbox.Entry) int { return a.DeadAt.Compare(b.DeadAt) })

	return blockedPage{found[:min(len(found), maxListed)], more || len(found) > maxListed}, err
}
