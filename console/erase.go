package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// erase is the decision that erases events and their collision letters. Unlike Inbox.Erase, it also counts the
// unrecorded events.
func erase(c *console, r *http.Request, shown []inbox.Entry, result url.Values) (int64, error) {
	if err := c.checkErasure(r, shown); err != nil {
		return 0, err
	}

	unrecorded, err := c.countUnrecorded(r.Context(), shown)
	if err != nil {
		return 0, err
	}

	n, err := resolveAs(inbox.ResolutionErased)(c, r, shown, result)
	if errors.Is(err, inbox.ErrInFlight) { // a worker has leased a message after the check
		return 0, inHandler(n+unrecorded, keysOf(shown))
	}

	if err != nil {
		return 0, err
	}

	result[heldBy], err = c.findOtherHolders(r.Context(), shown)
	if err != nil {
		result.Set(holdersUnknown, "1")
	}

	return n + unrecorded, nil
}

// checkErasure returns a conflict if the events' collision letters differ from those in the form. It also refuses while
// a handler has an event or a letter: Inbox.Erase would wait, and then delete an outcome that no page has shown.
func (c *console) checkErasure(r *http.Request, shown []inbox.Entry) error {
	letters, err := c.findCollisions(r.Context(), r, shown...)
	if err != nil {
		return err
	}

	// Of several events, the letter's own page tells which event it belongs to.
	toReview := func(causes []inbox.Key) []inbox.Key {
		if len(shown) == 1 {
			return keysOf(shown)
		}

		return causes
	}

	if changed := changedKeys(r.PostFormValue("letters"), letters); len(changed) > 0 {
		return conflict{problem: errChanged, Events: toReview(changed)}
	}

	leased := slices.DeleteFunc(slices.Concat(shown, letters), func(e inbox.Entry) bool {
		return e.State != inbox.StateLeased
	})
	if len(leased) > 0 {
		return inHandler(0, toReview(keysOf(leased)))
	}

	return nil
}

func inHandler(erased int64, keys []inbox.Key) conflict {
	text := "Nothing was erased."
	if erased > 0 {
		text = "Only " + events(erased) + " could be erased."
	}

	text += " Try again when the handler has returned."

	return conflict{
		problem: problem{http.StatusConflict, "An event or its collision letter is in a handler", text},
		Events:  keys,
	}
}

// These query parameters tell the page after an erasure which other consumers hold the ids, and that there may be more.
const (
	heldBy         = "held"
	holdersUnknown = "unsearched"
)

// findOtherHolders returns the other consumers that still hold the id of an erased event. After scanTimeout, it returns
// an error with the consumers that it has found so far.
func (c *console) findOtherHolders(ctx context.Context, erased []inbox.Entry) (consumers []string, err error) {
	scan, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()

	ids := make(bridge.ErasedIDs)
	for _, e := range erased {
		ids.Add(e.Event.Consumer, e.Event.ID)
	}

	held, err := bridge.FindHolders(scan, c.ib, ids, make(bridge.StoredLetters[inbox.Key]))
	for _, h := range held {
		consumers = append(consumers, bridge.Printable(h.Consumer))
	}

	slices.Sort(consumers)

	return slices.Compact(consumers), err
}

// holdersText describes the result of findOtherHolders, from the query string.
func holdersText(query url.Values) (text string) {
	if consumers := query[heldBy]; len(consumers) > 0 {
		text = fmt.Sprintf(" Other consumers still hold the same id: %s.", strings.Join(consumers, ", "))
	}

	if query.Has(holdersUnknown) {
		text += " The search for other consumers with the same id did not finish."
	}

	return text
}

// countUnrecorded counts the events that have no record, but results of Once or an error in a heartbeat.
func (c *console) countUnrecorded(ctx context.Context, shown []inbox.Entry) (int64, error) {
	isRecorded := func(e inbox.Entry) bool { return e.State != "" }
	keys := keysOf(slices.DeleteFunc(slices.Clone(shown), isRecorded))

	withResults, err := bridge.FindUnrecorded(ctx, c.ib, keys...)
	if err != nil {
		return 0, err
	}

	unrecorded := make(map[inbox.Key]bool)
	for _, key := range withResults {
		unrecorded[key] = true
	}

	processes, _ := c.ib.Processes(ctx) // the erasure reports unreadable heartbeats

	for _, p := range processes {
		for _, e := range p.Failing {
			if key := keyOfFailing(e); slices.Contains(keys, key) {
				unrecorded[key] = true
			}
		}
	}

	return int64(len(unrecorded)), nil
}
