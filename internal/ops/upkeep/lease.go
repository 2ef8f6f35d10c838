package upkeep

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// takeInterval returns the pause between attempts to take or renew the lease. The lease is a row that belongs to its owner until
// a time on the database's clock. It is not tied to a session, so it works behind a proxy that uses different connections for
// different transactions.
func (u *Upkeep) takeInterval() time.Duration { return u.DB.Timing.UpkeepLease / 4 }

// errOtherLeads is returned when another process has the lease.
var errOtherLeads = errors.New("another process runs the upkeep")

// take takes or renews the lease for an owner. The lease only spares other processes the same work: several may do all of it at
// once, as when one was suspended for longer than its lease. So no other transaction of the upkeep has to check it.
func (u *Upkeep) take(ctx context.Context, owner identity.Key, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, u.DB.Timing.UpkeepLease) // or a silent server keeps it from noticing that the lease is lost
	defer cancel()

	return u.inTx(ctx, store.Limits{}, func(tx *store.Tx) error {
		leads, err := u.DB.Upkeep.Lead(ctx, tx, owner, d)
		if err == nil && !leads {
			err = errOtherLeads
		}

		return err
	})
}

// renewUntilLost renews the lease until it is lost or ctx ends, and returns why.
func (u *Upkeep) renewUntilLost(ctx context.Context, owner identity.Key) error {
	for renewed := time.Now(); ; {
		store.Sleep(ctx, u.takeInterval())

		start := time.Now()

		switch err := u.take(ctx, owner, u.DB.Timing.UpkeepLease); {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			renewed = start
		case errors.Is(err, errOtherLeads):
			return err
		case time.Since(renewed) > u.DB.Timing.UpkeepLease:
			return fmt.Errorf("the lease could not be renewed in time: %w", err)
		}
	}
}

// resign gives the lease up, so that another process can take over at once. If this fails, the lease expires.
func (u *Upkeep) resign(ctx context.Context, owner identity.Key) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), u.DB.Timing.Resign)
	defer cancel()

	_ = u.take(ctx, owner, 0)
}
