package doctor

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

const (
	// upkeepSilence is how long a running upkeep may record nothing. Every upkeep looks for stale events about once a
	// minute, and records that pass.
	upkeepSilence = 10 * time.Minute
	// purgeSilence is how long ago a process with a retention may have purged. It purges twenty times per retention, so
	// this covers retentions of up to three years.
	purgeSilence = 90 * 24 * time.Hour
)

// missingRetention is the name of a finding that [Doctor.Check] reports as a hint: keeping records for ever endangers no
// guarantee.
const missingRetention = "retention"

// checkUpkeep reads the passes that the upkeep has recorded for its duties (its periodic tasks), and judges them.
func (d Doctor) checkUpkeep(ctx context.Context) ([]Finding, error) {
	return store.Query(ctx, d.DB, func(tx *store.Tx) ([]Finding, error) {
		now, err := d.DB.Upkeep.Clock(ctx, tx)
		if err != nil {
			return nil, err
		}

		duties, err := d.DB.Upkeep.Duties(ctx, tx)
		if err != nil {
			return nil, err
		}

		return judgeUpkeep(duties, now.Time(), d.Retention > 0), nil
	})
}

// judgeUpkeep reports failing duties, a missing retention and a stopped upkeep. It relies on the passes recorded in the
// database, because the upkeep may run in another process with other options. hasRetention says that this process has a
// retention; a recorded purge shows that another process has a retention.
func judgeUpkeep(duties []store.Duty, now time.Time, hasRetention bool) (findings []Finding) {
	running := false

	for _, duty := range duties {
		silence := now.Sub(max(duty.Succeeded, duty.Failed).Time())
		running = running || silence < upkeepSilence
		hasRetention = hasRetention || (duty.Name == "purge" && silence < purgeSilence)

		// A failing duty is retried within upkeepSilence, so an older failure belongs to a duty that no longer runs.
		if duty.Failed > duty.Succeeded && silence < upkeepSilence {
			findings = append(findings, Finding{
				Name:    "upkeep",
				Problem: fmt.Sprintf("the upkeep's duty %q fails: %s", duty.Name, duty.Err),
				Fix:     "remove the cause of the error; the duty is retried automatically",
			})
		}
	}

	switch {
	case !hasRetention:
		findings = append(findings, Finding{
			Name:    missingRetention,
			Problem: "no process applies a retention, so the tables grow without limit",
			Fix: "set WithRetention to longer than any redelivery can take, and add ib.Plugin to every router, " +
				"or start `go ib.Run(ctx)`",
		})
	case !running:
		findings = append(findings, Finding{
			Name: "upkeep",
			Problem: fmt.Sprintf("no process has run the upkeep in the last %.0f minutes, "+
				"so the retention deletes nothing", upkeepSilence.Minutes()),
			Fix: "add ib.Plugin to every router, or start `go ib.Run(ctx)`",
		})
	}

	return findings
}

// checkUpkeepAsService runs checkUpkeep, assuming that the service uses the current role. If that role may not take the
// upkeep's lease, it adds the missing grant to each finding's fix.
func (d Doctor) checkUpkeepAsService(ctx context.Context) ([]Finding, error) {
	findings, err := d.checkUpkeep(ctx)
	if err != nil || len(findings) == 0 {
		return findings, err
	}

	probed := d.probeLease(ctx)
	if !d.isForbidden(probed) {
		return findings, nil
	}

	table := d.DB.Tables.Side("upkeep")
	grant := fmt.Sprintf("if the service uses this role, grant it the privilege to update %s, "+
		"which ib.Plugin and ib.Run need; otherwise ", table)

	for i := range findings {
		findings[i].Fix = grant + findings[i].Fix
	}

	return findings, nil
}

// errProbed makes the transaction of a successful probe roll back.
var errProbed = errors.New("the probe has succeeded")

// probeLease takes a lease that nobody else uses, and rolls back.
func (d Doctor) probeLease(ctx context.Context) error {
	const endsAtOnce = 0 // the length of the lease

	var anyOwner identity.Key

	return d.DB.Within(ctx, store.Limits{Lock: time.Second}, func(tx *store.Tx) error {
		if _, err := d.DB.Upkeep.Lead(ctx, tx, "probe", anyOwner, endsAtOnce); err != nil {
			return err
		}

		return errProbed
	})
}
