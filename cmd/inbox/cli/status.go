package cli

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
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
unpublished messages, the processes with Inbox.Plugin or Inbox.Run, and their
upkeep (the background maintenance).
READY counts the processes that can receive a consumer's messages. HANDLED,
FAILED and DUPLICATES cover the last hour. A number with a + is a lower bound.

For cron jobs and probes, --fail-if-dead 5 sets the exit code to 1 if there are
5 or more dead letters. --fail-if-stale 10m does so if, for longer than that,
  - no process has been ready for a consumer (see inbox mark),
  - an event has been unprocessed, or an attempt has been running,
  - messages have waited to be published, or
  - an event, or every attempt of a consumer, has kept failing.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if (c.Flags().Changed("watch") && watch <= 0) || failIfDead < 0 {
				return usage("--watch must be positive, and --fail-if-dead must not be negative")
			}

			ib, err := a.open(c.Context())
			if err != nil {
				return err
			}

			for {
				health, err := ib.Health(c.Context(), max(failIfStale, 0))
				if err != nil {
					return err
				}

				activity, err := ib.Activity(c.Context())
				if err != nil {
					return err
				}

				if err := a.printStatus(health, activity, watch > 0); err != nil {
					return err
				}

				if watch == 0 {
					return checkFailConditions(health, failIfStale > 0, failIfDead)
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
		return answerNo("there are %d dead letters", letters)
	}

	return nil
}
