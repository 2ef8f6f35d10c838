package inbox

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Import records events as processed without handling them, for migrating from another inbox. It returns how many were
// new. Events that are already recorded remain unchanged, including stored messages and dead letters. The retention of
// an imported event starts now.
//
// Consumer, Source and ID must be exactly what a delivery would have; by default the source is the topic. Time is used only
// with [WithEventTime]. An event without a consumer or an id stops the import with [ErrNoConsumer] or [ErrNoEventID], and so
// does an error from events.
//
// Import commits 1,000 events at a time and uses constant memory. Consumers may run meanwhile, and it can be repeated after
// an error. If events reads from the same database, the pool needs a second connection, and SQLite needs WAL mode.
func (ib *Inbox) Import(ctx context.Context, events iter.Seq2[Event, error]) (imported int64, err error) {
	const batchSize = 1000

	if events == nil {
		return 0, errors.New("inbox: Import: events is nil")
	}

	if ib.db.IsSharded() {
		return 0, errShardedImport
	}

	var (
		batch []store.Event
		read  int64
	)

	flush := func() error {
		n, err := operator.For(ib.db).Import(ctx, batch)
		if err != nil {
			return fmt.Errorf("inbox: importing into %s: %w", ib.tables.Ledger, err)
		}

		imported, batch = imported+n, batch[:0]

		return nil
	}

	for ev, err := range events {
		read++

		if err == nil {
			err = ev.validate()
		}

		if err != nil {
			return imported, fmt.Errorf("inbox: importing event number %d: %w", read, err)
		}

		if batch = append(batch, ib.asDelivered(ev).withKey()); len(batch) == batchSize {
			if err := flush(); err != nil {
				return imported, err
			}
		}
	}

	err = flush()

	return imported, err
}

// asDelivered returns the identity that a delivery of the event would get.
func (c *config) asDelivered(ev Event) Event {
	if t, ok := identity.TimeOf(ev.ID); ok || c.eventTime == nil {
		ev.Time = t
	}

	ev.ID = c.normalizeID(ev.ID)

	return ev
}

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
