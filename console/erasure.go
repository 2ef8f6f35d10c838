package console

import (
	"context"
	"net/http"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// erasure is what a form says about erasing its events. Each flag is set if it holds for one of them.
type erasure struct {
	Letters                []inbox.Entry // the further letters that are erased
	Unhandled, Unpublished bool

	// What becomes of later messages depends on what is erased.
	Event, Collision, Unrecorded bool
	Skipped, NotSkipped          bool // a refused event that gets a record, and one that gets none
}

// describeErasure returns what an erasure of the entries would do, or nothing if the request may not erase.
func (c *console) describeErasure(ctx context.Context, r *http.Request, entries ...inbox.Entry) (e erasure, err error) {
	if len(entries) == 0 || !c.allows(r, mayErase) {
		return e, nil
	}

	reach, err := bridge.ReachOf(ctx, c.ib, keysOf(entries)...)
	if err != nil {
		return e, err
	}

	if e.Letters, err = c.currentEntries(ctx, reach.Letters); err != nil {
		return e, err
	}

	for _, entry := range entries {
		isLetter := entry.Collision || entry.Refused

		if _, hasForm := bridge.CutLetterID(entry.Event.ID); hasForm && !isLetter { // it may have been requeued
			if isLetter, err = bridge.IsLetter(ctx, c.ib, entry.Key); err != nil {
				return e, err
			}
		}

		e.Unhandled = e.Unhandled || (entry.State != "" && !isHandled(entry) && !entry.Refused)
		e.Unpublished = e.Unpublished || hasUnpublished(entry)

		switch {
		case entry.State != "" && !isLetter:
			e.Event = true
		case reach.Skipped[entry.Key]:
			e.Skipped = true
		case entry.State == "":
			e.Unrecorded = true
		case mayBeRefusal(entry):
			e.NotSkipped = true
		default:
			e.Collision = true
		}
	}

	return e, c.addActions(ctx, e.Letters, isUnhandled)
}
