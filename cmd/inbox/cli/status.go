package cli

import (
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

func (a *app) status() *cobra.Command {
	var (
		watch, failIfStale time.Duration
		failIfDead         int64
	)

	c := &cobra.Command{
		Use:   "status",
		Short: "Show whether each consumer is working, and its unfinished events",
		Long: `Show whether each consumer is working, its unfinished events, dead letters and
unpublished messages, the processes with ib.Plugin or ib.Run, and their
upkeep (the background maintenance).
READY counts the processes that can receive a consumer's messages. HANDLED,
FAILED and DUPLICATES cover the last hour. A number with a + is a lower bound.

For cron jobs and probes, --fail-if-dead 5 sets the exit code to 1 if there are
5 or more dead letters, apart from collision letters and refused-event letters.
--fail-if-stale 10m does so if, for longer than that,
  - no process has been ready for a consumer (see inbox mark),
  - an event has been unprocessed, or an attempt has been running,
  - messages have waited to be published, or
  - an event, or every attempt of a consumer, has kept failing.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if (c.Flags().Changed("watch") && watch <= 0) || failIfDead < 0 {
				return usage("--watch must be positive, and --fail-if-dead must not be negative")
			}

			a.waits.isCheck.Store(watch == 0)

			ib, err := a.open(c.Context())
			if err != nil {
				return err
			}

			tolerance := max(failIfStale, 0)
			if watch == 0 {
				return a.checkStatus(c.Context(), ib, tolerance, failIfDead)
			}

			for {
				a.waits.drawn.Store(true)

				health, activity, err := readStatus(c.Context(), ib, tolerance)
				if err != nil {
					return err
				}

				if err := a.printStatus(health, activity, true); err != nil {
					return err
				}

				select {
				case <-time.After(watch):
				case <-c.Context().Done():
					return c.Context().Err()
				}
			}
		},
	}
	c.Flags().Var((*durationFlag)(&watch), "watch", "repeat at this interval")
	c.Flags().Lookup("watch").NoOptDefVal = "2s"
	c.Flags().Var((*durationFlag)(&failIfStale), "fail-if-stale",
		"exit with 1 if a consumer has not been working for longer")
	c.Flags().Int64Var(&failIfDead, "fail-if-dead", 0, "exit with 1 if there are this many dead letters")

	return c
}

func readStatus(ctx context.Context, ib *inbox.Inbox, tolerance time.Duration) (inbox.Health, []inbox.Activity, error) {
	activity, err := ib.Activity(ctx)
	if err != nil {
		return inbox.Health{}, nil, err
	}

	health, err := ib.Health(ctx, tolerance)

	return health, activity, err
}

// checkStatus prints the status once, and applies --fail-if-stale and --fail-if-dead unless they are 0.
func (a *app) checkStatus(ctx context.Context, ib *inbox.Inbox, stale time.Duration, dead int64) error {
	health, activity, err := readStatus(ctx, ib, stale)
	if err != nil {
		return err
	}

	verdict := checkFailConditions(health, stale > 0, dead)

	// A lower bound can prove that a check fails, but not that it passes.
	hasCondition := stale > 0 || dead > 0
	if hasCondition && verdict == nil && hasLowerBounds(health) {
		bridge.CountAll(ib)

		full, err := ib.Health(ctx, stale)
		if err != nil {
			verdict = err
		} else {
			health = full
			verdict = checkFailConditions(full, stale > 0, dead)
		}
	}

	if err := a.printStatus(health, activity, false); err != nil {
		return err
	}

	return verdict
}

func hasLowerBounds(health inbox.Health) bool {
	return slices.ContainsFunc(health.Stats.Consumers, func(s inbox.ConsumerStats) bool { return s.AtLeast })
}

// checkFailConditions gives a negative answer if a check for cron jobs and probes fails. With failOnAlarm, which
// --fail-if-stale sets, any alarm fails the check. If dead is positive, that many dead letters or more fail it too.
func checkFailConditions(health inbox.Health, failOnAlarm bool, dead int64) error {
	if found := alarms(health); failOnAlarm && len(found) > 0 {
		return answerNo("%s", found[0])
	}

	var letters int64
	for _, s := range health.Stats.Consumers {
		letters += s.Dead
	}

	if dead > 0 && letters >= dead {
		return answerNo("there are %s dead letters", formatCount(letters, hasLowerBounds(health)))
	}

	return nil
}
