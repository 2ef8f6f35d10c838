package upkeep

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// The upkeep's lease decides which process does the duties. [Upkeep.Run] tries to take the lease again and again. The
// process that has it renews it until it loses the lease or stops, and then resigns.
//
// The lease is a row that belongs to its owner until a time on the database's clock. It is not tied to a session, so it
// works behind a proxy that uses different connections for different transactions.

// errOtherLeads is returned when another process has the lease.
var errOtherLeads = errors.New("another process runs the upkeep")

// takeLease takes or renews the lease for an owner. The lease only avoids duplicate work: it is safe for several
// processes to do the duties at once, as happens when a process was suspended for longer than its lease. So no other
// transaction of the upkeep has to check the lease.
func (u *Upkeep) takeLease(ctx context.Context, owner identity.Key, d time.Duration) error {
	// Without a timeout, a silent server would hide that the lease is lost.
	ctx, cancel := context.WithTimeout(ctx, u.DB.Timing.UpkeepLease)
	defer cancel()

	var leads bool

	err := u.DB.Autocommit(ctx, lockWait, func(ctx context.Context, tx *store.Tx) (err error) {
		leads, err = u.DB.Upkeep.Lead(ctx, tx, "lead", owner, d)

		return err
	})
	if err == nil && !leads {
		return errOtherLeads
	}

	return err
}

// takeInterval returns the pause between attempts to take or renew the lease.
func (u *Upkeep) takeInterval() time.Duration { return u.DB.Timing.UpkeepLease / 4 }

// takeLeaseWhenUp takes the lease, and waits during an outage. It hides a missing privilege from Outages.Hold and
// returns that error at once, because Hold would wait for the privilege, and log that wait as if messages were held.
func (u *Upkeep) takeLeaseWhenUp(ctx context.Context, owner identity.Key) error {
	var denial error

	err := u.DB.Outages.Hold(ctx, func() error {
		err := u.takeLease(ctx, owner, u.DB.Timing.UpkeepLease)
		if u.isForbidden(err) {
			denial = err
			err = nil
		}

		return err
	})
	if err != nil {
		return err
	}

	return denial
}

func (u *Upkeep) isForbidden(err error) bool {
	return u.DB.Engine.ClassifyError(err) == store.Forbidden
}

// renewUntilLost renews the lease until it is lost or ctx ends, and returns why.
func (u *Upkeep) renewUntilLost(ctx context.Context, owner identity.Key) error {
	renewed := time.Now()

	for {
		timing.Sleep(ctx, u.takeInterval())

		start := time.Now()
		err := u.takeLease(ctx, owner, u.DB.Timing.UpkeepLease)

		switch {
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

	const endsAtOnce = 0 // the length of the lease

	_ = u.takeLease(ctx, owner, endsAtOnce)
}
