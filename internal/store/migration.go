package store

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox/internal/advice"
)

// ErrPending accompanies [ErrNotMigrated] if the tables are intact, but belong to an earlier release.
var ErrPending = errors.New("a migration is pending")

// LacksTables reports whether err is an [ErrNotMigrated] that a deployment's migration is not expected to end.
func LacksTables(err error) bool {
	return errors.Is(err, ErrNotMigrated) && !errors.Is(err, ErrPending)
}

// AwaitMigration repeats check while it reports [ErrPending], and returns its last result. It returns ctx's error if
// ctx ends first. Unlike an outage, this wait does not hold up the work that the old tables allow.
func (o *Outages) AwaitMigration(ctx context.Context, check func(ctx context.Context) error) error {
	if err := o.migrating.Acquire(ctx, 1); err != nil {
		return err
	}
	defer o.migrating.Release(1)

	for pause, waits := firstProbeBackoff, false; ctx.Err() == nil; pause = min(2*pause, o.db.Timing.MaxProbeBackoff) {
		switch err := check(ctx); {
		case errors.Is(err, ErrPending):
			waits = true

			o.logHeld(advice.PendingMigration, err)
		case err == nil, LacksTables(err), IsPoolClosed(err), !waits: // other errors may come from the migration's locks
			return err
		}

		Sleep(ctx, pause)
	}

	return ctx.Err()
}
