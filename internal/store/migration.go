package store

import (
	"context"
	"errors"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/timing"
)

// ErrPending accompanies [ErrNotMigrated] if the tables are intact, but lack a migration.
var ErrPending = errors.New("a migration is pending")

// LacksTables reports whether err is an [ErrNotMigrated] for another reason than a pending migration, so that waiting
// will not help.
func LacksTables(err error) bool {
	return errors.Is(err, ErrNotMigrated) && !errors.Is(err, ErrPending)
}

const firstMigrationPause = 100 * time.Millisecond

// AwaitMigration repeats check while it reports [ErrPending], and returns its last result. It returns ctx's error if
// ctx ends first. Unlike an outage, this wait does not hold up the work that the old tables allow.
func (db *DB) AwaitMigration(ctx context.Context, check func(ctx context.Context) error) error {
	if err := db.migrating.Acquire(ctx, 1); err != nil {
		return err
	}
	defer db.migrating.Release(1)

	pause := firstMigrationPause
	wasPending := false

	for ctx.Err() == nil {
		err := check(ctx)

		switch {
		case errors.Is(err, ErrPending):
			wasPending = true

			db.Outages.LogHeld(advice.PendingMigration, err)
		case err == nil, LacksTables(err), IsPoolClosed(err):
			return err
		case !wasPending:
			// Any other error ends the wait, unless an earlier check has found a pending migration. The error may then
			// come from that migration's locks, so the loop continues.
			return err
		}

		timing.Sleep(ctx, pause)
		pause = min(2*pause, db.Timing.MaxProbeBackoff)
	}

	return ctx.Err()
}
