package worker

import (
	"context"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

func TestCursorFetchesFromFurtherBackAndFromTheBeginningNowAndThenAndLessOftenWhileThatIsSlow(t *testing.T) {
	t.Parallel()

	const (
		quick = time.Microsecond
		soon  = soonCommit
		poll  = time.Second
		slow  = poll
		rest  = restAfterFetch * slow
	)

	var (
		cursor = cursor{poll: poll}
		now    = time.Now()
		failed = context.DeadlineExceeded
	)

	for i, fetch := range []struct {
		after time.Duration // the last one ended
		from  string
		took  time.Duration
		err   error
	}{
		{after: 0, from: whole, took: quick}, // the first
		{after: 0, from: near, took: quick},
		{after: soon - 2*quick, from: near, took: quick},
		{after: 0, from: back, took: quick},
		{after: 0, from: near, took: quick},
		{after: soon, from: back, took: quick, err: failed},
		{after: 0, from: near, took: quick, err: failed},
		{after: poll - 2*soon - 4*quick, from: whole, took: slow}, // it takes longer now
		{after: 0, from: near, took: quick},
		{after: rest - 2*quick, from: back, took: quick},      // it rests
		{after: quick, from: whole, took: slow, err: failed},  // rested, and one that fails
		{after: 0, from: near, took: quick},                   // rests as well
		{after: rest, from: whole, took: 10 * longestRest},    // slower than there is to be one
		{after: longestRest - quick, from: back, took: quick}, // rests
		{after: quick, from: whole, took: quick},              // and not for longer
	} {
		now = now.Add(fetch.after)

		from := cursor.next(now)
		if got := cursor.name(from); got != fetch.from {
			t.Fatalf("fetch %d: from %s, want from %s", i, got, fetch.from)
		}

		now = now.Add(fetch.took)
		cursor.advance(from, queue.Fetched{Now: store.Time(now.UnixMicro())}, 1, fetch.took, 0, fetch.err, now)
	}
}

// Where a fetch begins.
const (
	whole = "the beginning"
	back  = "further back"
	near  = "the last one"
)

func (c *cursor) name(from queue.Cursor) string {
	switch from {
	case queue.Cursor{}:
		return whole
	case c.back:
		return back
	default:
		return near
	}
}
