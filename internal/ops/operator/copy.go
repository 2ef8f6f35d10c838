package operator

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// An inbox is copied to another database, perhaps of another engine, in two steps. CopyProcessed copies the processed
// events in many transactions, and can be repeated while the services run. Once they have stopped, CopyProcessed must
// run once more, and CopyUnfinished then copies the rest in one transaction. copyrows.go reads and writes the rows.

// CopyProcessed copies processed events to another database, with all outputs and results of steps, and skips rows that
// already exist there. It calls progress with the number of events copied so far. The outputs are read after the
// events, so that no event is copied without its outputs.
func (o *Operator) CopyProcessed(ctx context.Context, to *store.DB, progress func(events int64)) error {
	if err := o.checkCopy(ctx, to); err != nil {
		return err
	}

	events := int64(0)

	for _, part := range []Part{ProcessedEvents, Outputs, Steps} {
		err := o.eachChunk(ctx, part, func(c *chunk) error {
			var n int64

			err := to.Write(ctx, func(tx *store.Tx) (err error) {
				n, err = For(to).insert(ctx, tx, part, c)

				return err
			})

			if err == nil && part == ProcessedEvents {
				events += n
				progress(events)
			}

			return err
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// CopyUnfinished copies the events that CopyProcessed leaves out, with all stored messages and the names of paused
// consumers. It does so in one transaction, so that a copy which is interrupted can be made again.
func (o *Operator) CopyUnfinished(ctx context.Context, to *store.DB) (events int64, err error) {
	if err := o.checkCopy(ctx, to); err != nil {
		return 0, err
	}

	const countsAll = true // a limited count could miss a lease

	report, err := o.report(ctx, countsAll)
	if err != nil {
		return 0, err
	}

	for _, c := range report.Consumers {
		if c.Leased > 0 {
			return 0, fmt.Errorf("a worker holds leases of consumer %q: stop it first; "+
				"if it was killed, wait until its leases end", c.Consumer)
		}
	}

	err = to.Write(ctx, func(tx *store.Tx) error {
		events = 0 // the transaction may be retried

		if err := to.Engine.Unlimit(ctx, tx); err != nil {
			return err
		}

		for _, part := range []Part{UnfinishedEvents, StoredMessages} {
			err := o.eachChunk(ctx, part, func(c *chunk) error {
				n, err := For(to).insert(ctx, tx, part, c)
				if part == UnfinishedEvents {
					events += n
				}

				return err
			})
			if err != nil {
				return err
			}
		}

		return For(to).writePauses(ctx, tx, report)
	})

	return events, err
}

// writePauses pauses the consumers that are paused in the report of another inbox.
func (o *Operator) writePauses(ctx context.Context, tx *store.Tx, report Report) error {
	for _, consumer := range report.Paused {
		var record string
		if p, ok := report.Pauses[consumer]; ok {
			record = p.encode()
		}

		if err := o.Pause(ctx, tx, consumer, record); err != nil {
			return err
		}
	}

	return nil
}

var (
	errSameInbox  = errors.New("the source and the destination are the same inbox")
	errUnfinished = errors.New("the destination has unfinished events, which would be handled again: " +
		"copy to empty tables")
	errSameFile = errors.New("a copy within one SQLite file would wait for its own lock: " +
		"set PRAGMA journal_mode=WAL, for example with _pragma=journal_mode(wal) in the DSN")
)

// checkCopy fails unless both inboxes are migrated and distinct, and the destination has no unfinished events.
func (o *Operator) checkCopy(ctx context.Context, to *store.DB) error {
	for _, side := range []*store.DB{o.db, to} {
		if err := schema.For(side).CheckMigrated(ctx); err != nil {
			return err
		}
	}

	unfinished, err := store.Query(ctx, to, func(tx *store.Tx) ([]store.Position, error) {
		if page, err := For(to).Page(ctx, tx, Unprocessed, store.Position{}, 1); err != nil || len(page) > 0 {
			return page, err
		}

		return For(to).Page(ctx, tx, DeadLetters, store.Position{}, 1)
	})
	if err != nil {
		return err
	}

	same, err := o.isSameInbox(ctx, to)

	switch {
	case err != nil:
		return err
	case same:
		return errSameInbox
	case len(unfinished) > 0:
		return errUnfinished
	}

	return o.checkFiles(ctx, to)
}

// FileLocker is an engine whose readers may lock a whole file against writers.
type FileLocker interface {
	// FileLockedByReads returns the path of the inbox's file, or "" if reading it does not block writers.
	FileLockedByReads(ctx context.Context, tx *store.Tx) (string, error)
}

// checkFiles fails if reading the source would block the writes to the destination.
func (o *Operator) checkFiles(ctx context.Context, to *store.DB) error {
	var files [2]os.FileInfo

	for i, side := range []*store.DB{o.db, to} {
		engine, ok := side.Engine.(FileLocker)
		if !ok {
			return nil
		}

		path, err := store.Query(ctx, side, func(tx *store.Tx) (string, error) {
			return engine.FileLockedByReads(ctx, tx)
		})
		if err != nil || path == "" {
			return err
		}

		files[i], _ = os.Stat(path) // SameFile is false for a file that the operating system does not know
	}

	if os.SameFile(files[0], files[1]) {
		return errSameFile
	}

	return nil
}

// isSameInbox reports whether to has the same tables as o, since two connection strings may lead to one database. It
// writes a step under a random key to the destination as a mark, looks for the mark in the source, and deletes it.
func (o *Operator) isSameInbox(ctx context.Context, to *store.DB) (bool, error) {
	mark := identity.Key(uuid.New())

	err := to.Write(ctx, func(tx *store.Tx) error { return to.Ledger.KeepStep(ctx, tx, mark, "copy", []byte{}) })
	if err != nil {
		return false, err
	}

	_, marks, lookupErr := o.Details(ctx, mark)

	// The mark is deleted even if the lookup has failed.
	if _, err := For(to).ForgetEvent(context.WithoutCancel(ctx), mark); err != nil {
		return false, err
	}

	return len(marks) > 0, lookupErr
}
