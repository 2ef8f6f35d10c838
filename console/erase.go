package console

import (
	"context"
	"net/http"
	"slices"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// erase is the decision that erases events and their letters. Unlike Inbox.Erase, it also counts the unrecorded events.
func erase(c *console, r *http.Request, events []inbox.Entry) (int64, error) {
	unrecorded, err := c.countUnrecorded(r.Context(), events)
	if err != nil {
		return 0, err
	}

	n, err := resolveAs(inbox.ResolutionErased)(c, r, events)

	return n + unrecorded, err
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
			if slices.Contains(keys, e.Key) {
				unrecorded[e.Key] = true
			}
		}
	}

	return int64(len(unrecorded)), nil
}
