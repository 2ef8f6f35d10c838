package worker

import (
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// cursor decides where a fetch of due messages starts. The queue's index is sorted by due time, so a position is mainly
// a point in time.
//
// PostgreSQL keeps the index entries of leased and completed messages until they are vacuumed, which has to wait for
// all transactions that might still see them. A fetch from the beginning of a queue reads them all. So most fetches
// start about where the last one ended, and miss messages that became due before that position. Rarer fetches start
// further back, and find those messages. There are three starting points:
//
//   - "near" is at least soonCommit before the last fetch. Most fetches start there.
//   - "back" is at least lateCommit before the last fetch that started at back or at the beginning. One fetch per
//     soonCommit starts there. It finds messages that became due in a transaction slower than soonCommit.
//   - The beginning ("whole") is used by one fetch per poll interval. That fetch finds messages that were returned,
//     that another process was about to lease, or that became due in a transaction slower than lateCommit. Such
//     fetches become rarer if they are slow, see restAfterFetch.
//
// For example, a fetch from the beginning finds nothing at 10.0 s. Until 10.1 s, fetches start at near, the first of
// them at 9.9 s. The first fetch after 10.1 s starts at back, which is 9.0 s.
//
// No fetch skips a message that storeAll has stored in order (see splitFrom), however slow the store or the fetch was.
// Otherwise the next message would overtake it.
//
// The caller calls next before each fetch, and advance after it.
type cursor struct {
	poll            time.Duration
	near, back      queue.Cursor // the starting points that allow for soonCommit and for lateCommit
	backAt, wholeAt time.Time    // when the next fetch from back, and from the beginning, is due
	widerAt         time.Time    // backAt or wholeAt: when a fetch will start further back than the last fetch did
}

// A message's due time is the start of its transaction, but the message is visible only after the commit. So a fetch
// starts a little before the last position. Going back by soonCommit covers most transactions, and going back by
// lateCommit covers nearly all.
const (
	lateCommit = time.Second
	soonCommit = 100 * time.Millisecond
)

// After a slow fetch from the beginning, the next such fetch waits for restAfterFetch times its duration, but no longer
// than longestRest.
const (
	restAfterFetch = 20
	longestRest    = 30 * time.Second
)

// next returns where to start now.
func (c *cursor) next(now time.Time) queue.Cursor {
	switch {
	case !now.Before(c.wholeAt):
		return queue.Cursor{}
	case !now.Before(c.backAt):
		return c.back
	default:
		return c.near
	}
}

// rewind makes the next fetch start at the beginning.
func (c *cursor) rewind() { *c = cursor{poll: c.poll} }

// untilWider returns the time until a fetch will start further back than the last fetch did.
func (c *cursor) untilWider(now time.Time) time.Duration { return max(0, c.widerAt.Sub(now)) }

// advance records a fetch of up to limit messages that has just ended. If it has failed, the positions stay the same.
// unseen is the age of the oldest store that the fetch may have missed.
func (c *cursor) advance(
	from queue.Cursor, f queue.Fetched, limit int, took, unseen time.Duration, err error, now time.Time,
) {
	fromBeginning := from == queue.Cursor{}
	coversBack := fromBeginning || from == c.back

	if err == nil && f.Now != 0 { // Now is 0 if the engine needs no cursors
		c.near = nextStart(f, limit, max(soonCommit, unseen))

		if coversBack {
			c.back = nextStart(f, limit, max(lateCommit, unseen))
		}
	}

	if fromBeginning {
		c.wholeAt = now.Add(max(c.poll, min(restAfterFetch*took, longestRest)))
	}

	if coversBack {
		c.backAt = now.Add(soonCommit)
		c.widerAt = c.wholeAt
	} else {
		c.widerAt = c.backAt
	}
}

// nextStart returns where the next fetch can start, without missing messages of transactions that take less than late.
func nextStart(f queue.Fetched, limit int, late time.Duration) queue.Cursor {
	safe := queue.Cursor{Due: f.Now - store.Time(late.Microseconds())}
	foundAllDue := len(f.Messages) < limit
	if foundAllDue || f.Last.Due >= safe.Due {
		return safe
	}

	return f.Last // the fetch has stopped at its limit, so more messages may lie between f.Last and safe
}
