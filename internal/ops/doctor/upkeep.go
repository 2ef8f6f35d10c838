package doctor

import (
	"context"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

const (
	// upkeepSilence is how long a running upkeep may record nothing. It looks for stale events about once a minute.
	upkeepSilence = 10 * time.Minute
	// purgeSilence is how long ago a process with a retention may have purged. It purges twenty times per retention, so this
	// covers retentions of up to three years.
	purgeSilence = 90 * 24 * time.Hour
)

func (d Doctor) checkUpkeep(ctx context.Context) (findings []Finding, err error) {
	err = d.DB.Read(ctx, func(tx *store.Tx) error {
		now, err := d.DB.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		duties, err := d.DB.Upkeep.Duties(ctx, tx)
		if err == nil {
			findings = judgeUpkeep(duties, now.Time(), d.Retention > 0)
		}

		return err
	})

	return findings, err
}

// judgeUpkeep goes by the recorded passes, because the upkeep may run in another process with other options.
func judgeUpkeep(duties []store.Duty, now time.Time, hasRetention bool) (findings []Finding) {
	running := false

	for _, duty := range duties {
		silence := now.Sub(max(duty.Succeeded, duty.Failed).Time())
		running = running || silence < upkeepSilence
		hasRetention = hasRetention || duty.Name == "purge" && silence < purgeSilence

		if duty.Failed > duty.Succeeded && silence < upkeepSilence { // a failing duty is retried sooner, unless it was switched off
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
			Name:    "retention",
			Problem: "no process applies a retention, so the tables grow without limit",
			Fix:     "set WithRetention to longer than any redelivery can take, and start `go ib.Run(ctx)` in every process",
		})
	case !running:
		findings = append(findings, Finding{
			Name:    "upkeep",
			Problem: fmt.Sprintf("no process has run the upkeep in the last %.0f minutes, so the retention deletes nothing", upkeepSilence.Minutes()),
			Fix:     "start `go ib.Run(ctx)` in every process",
		})
	}

	return findings
}
