package upkeep

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// archiveAndDelete deletes one batch of events, for the purge or for the retention of dead letters, and returns the
// number of deleted events. find chooses the keys, and remove deletes their events.
//
// Without an archive (inbox.WithArchive), both functions run in one transaction. With an archive there are three steps,
// so that no transaction is open and no lock is held while the archive works:
//
//  1. A transaction calls find, and reads the events.
//  2. The archive gets the events. If it fails, nothing is deleted.
//  3. A second transaction calls remove, which leaves the events that no longer qualify for deletion.
func (u *Upkeep) archiveAndDelete(
	ctx context.Context, shard *store.DB,
	find func(tx *store.Tx) ([]identity.Key, error), remove func(tx *store.Tx, keys []identity.Key) (int64, error),
) (n int64, err error) {
	var entries []operator.Entry

	err = shard.Within(ctx, purgeLimits, func(tx *store.Tx) error {
		n = 0 // Within may repeat this function

		keys, err := find(tx)
		if err != nil || len(keys) == 0 {
			return err
		}

		if u.Archive == nil {
			n, err = remove(tx, keys)
		} else {
			entries, err = u.readForArchive(ctx, tx, keys)
		}

		return err
	})
	if err != nil || len(entries) == 0 {
		return n, err
	}

	if err := u.callArchive(ctx, entries); err != nil {
		return 0, err
	}

	err = shard.Within(ctx, purgeLimits, func(tx *store.Tx) (err error) {
		n, err = remove(tx, operator.KeysOfEntries(entries))

		return err
	})

	return n, err
}

// readForArchive returns the entries of keys, with their messages and resolutions. It leaves out a dead letter whose
// message cannot be decoded: a newer version has stored that message, so it stays until that version archives it.
func (u *Upkeep) readForArchive(ctx context.Context, tx *store.Tx, keys []identity.Key) ([]operator.Entry, error) {
	const withMessages = true

	entries, err := operator.For(u.DB).Entries(ctx, tx, keys, withMessages)
	if err == nil {
		err = operator.For(u.DB).AddResolutions(ctx, tx, entries)
	}

	isUnreadableDeadLetter := func(e operator.Entry) bool { return !e.DeadAt.IsZero() && e.Message == nil }

	return slices.DeleteFunc(entries, isUnreadableDeadLetter), err
}

// archiveTimeout limits one call of the archive function: without it, a bucket that hangs would stop purging.
const archiveTimeout = 5 * time.Minute

// callArchive passes entries to the archive function, ordered by key.
func (u *Upkeep) callArchive(ctx context.Context, entries []operator.Entry) error {
	slices.SortFunc(entries, func(a, b operator.Entry) int { return a.Key.Compare(b.Key) })

	err := catchPanic(func() error {
		u.archiving.Lock()
		defer u.archiving.Unlock()

		bounded, cancel := context.WithTimeout(ctx, archiveTimeout)
		defer cancel()

		return u.Archive(bounded, entries)
	})
	if err != nil {
		return fmt.Errorf("WithArchive: archiving %d rows, which were not deleted: %w", len(entries), err)
	}

	u.Archived(context.WithoutCancel(ctx), int64(len(entries)))

	return nil
}
