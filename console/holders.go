package console

import (
	"cmp"
	"context"
	"net/url"
	"slices"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// These query parameters tell the page after an erasure under which keys other consumers hold the ids, and that there
// may be more.
const (
	heldUnder   = "held"
	moreHolders = "unlisted"
)

// maxHolders keeps the redirect within the 4 kB that proxies allow for an answer's headers.
const maxHolders = 50

// addHolders adds the other consumers' events with the ids of erased events to a query. It searches for scanTimeout.
func (c *console) addHolders(ctx context.Context, query url.Values, erased []inbox.Entry) {
	scan, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()

	ids := make(bridge.ErasedIDs)
	for _, e := range erased {
		ids.Add(e.Event.Consumer, e.Event.ID)
	}

	held, err := bridge.FindHolders(scan, c.ib, ids, make(bridge.KnownLetters))
	for _, h := range held[:min(len(held), maxHolders)] {
		query.Add(heldUnder, h.Key)
	}

	if err != nil || len(held) > maxHolders {
		query.Set(moreHolders, "1")
	}
}

// holderList has the other consumers' events with the ids that the previous action has erased.
type holderList struct {
	Events []inbox.Entry
	More   bool // there may be more
}

// holders looks up the result of addHolders. A failure only leaves a note, since the page must report the erasure.
func (c *console) holders(ctx context.Context, query url.Values) holderList {
	var keys []inbox.Key

	for _, text := range query[heldUnder] {
		if key, ok := parseKey(text); ok && len(keys) < maxHolders {
			keys = append(keys, key)
		}
	}

	if len(keys) == 0 {
		return holderList{More: query.Has(moreHolders)}
	}

	// A letter that was edited and handled still has its original message.
	reach, lettersErr := bridge.ReachOf(ctx, c.ib, keys...)
	letters := reach.Letters

	found, err := c.entriesByKey(ctx, append(keys, letters[:min(len(letters), maxHolders)]...)...)
	found = slices.DeleteFunc(found, isErased)
	slices.SortStableFunc(found, func(a, b inbox.Entry) int { return cmp.Compare(a.Event.Consumer, b.Event.Consumer) })

	return holderList{Events: found, More: cmp.Or(err, lettersErr) != nil || len(letters) > maxHolders || query.Has(moreHolders)}
}

func isErased(e inbox.Entry) bool { return e.Erasure != nil }

// holdsData reports whether an erasure would delete anything of an event that was looked up by its key.
func holdsData(e inbox.Entry) bool {
	hasMessage := e.State != inbox.StateProcessed || e.Original != nil
	hasResults := len(e.Outputs) > 0 || len(e.Steps) > 0

	return hasMessage || hasResults || e.LastError != ""
}
