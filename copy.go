package inbox

import (
	"context"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/operator"
)

// CopyProcessed copies the records of processed events, with their outputs and [Once] results, to an inbox in another
// database, which may use a different [Dialect]. Services may keep running during the copy. The call can be repeated,
// and skips events that the destination already has. If progress is not nil, it is called with the number of events
// copied so far.
//
// Both inboxes must be migrated (see [Inbox.Migrate]), and the destination must have no unfinished events.
func (ib *Inbox) CopyProcessed(ctx context.Context, to *Inbox, progress func(events int64)) error {
	if ib.db.IsSharded() || to.db.IsSharded() {
		return errShardedCopy
	}

	if progress == nil {
		progress = func(int64) {}
	}

	if err := operator.For(ib.db).CopyProcessed(ctx, to.db, progress); err != nil {
		return fmt.Errorf("inbox: copying processed events: %w", err)
	}

	return nil
}

// CopyUnfinished copies the data that [Inbox.CopyProcessed] omits: waiting events and dead letters with their messages,
// and the list of paused consumers. It returns the number of events copied. If it fails, nothing is copied.
//
// Before calling it, stop all services that use the inbox and run CopyProcessed once more. Otherwise the copy misses
// their later work, and messages are handled in both databases. CopyUnfinished returns an error if a lease is still
// active.
func (ib *Inbox) CopyUnfinished(ctx context.Context, to *Inbox) (events int64, err error) {
	if ib.db.IsSharded() || to.db.IsSharded() {
		return 0, errShardedCopy
	}

	if events, err = operator.For(ib.db).CopyUnfinished(ctx, to.db); err != nil {
		return 0, fmt.Errorf("inbox: copying unfinished events: %w", err)
	}

	return events, nil
}
