package cli

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// status is the JSON form of the state. Fields are never removed or renamed.
type status struct {
	Consumers       []consumerStatus `json:"consumers"`
	Upkeep          []dutyStatus     `json:"upkeep"`
	Paused          []string         `json:"paused"` // the names of the paused consumers
	Partitions      int              `json:"partitions"`
	OldestPartition *time.Time       `json:"oldest_partition_ends,omitempty"`
	Bytes           int64            `json:"bytes"`
	Processes       []processStatus  `json:"processes"`
	Activity        []activityStatus `json:"activity"`
	Stalls          []string         `json:"stalls"` // a sentence for each alarm
	Health          []healthStatus   `json:"health"`

	Unpublished []unpublishedStatus `json:"unpublished"`
	// PauseIgnored has the consumers of Paused that keep running under the middleware alone.
	PauseIgnored []string `json:"pause_ignored,omitempty"`

	Pauses map[string]attribution `json:"pauses"` // by consumer
}

type consumerStatus struct {
	Consumer      string  `json:"consumer"`
	Received      int64   `json:"received"`
	Leased        int64   `json:"leased"`
	Waiting       int64   `json:"waiting"`
	Dead          int64   `json:"dead"`
	OldestSeconds float64 `json:"oldest_unprocessed_seconds"`
	AtLeast       bool    `json:"at_least"`
	BlockedKeys   int64   `json:"blocked_keys"`
}

type dutyStatus struct {
	Duty        string     `json:"duty"`
	LastSuccess *time.Time `json:"last_success"`
	LastFailure *time.Time `json:"last_failure"`
	LastError   string     `json:"last_error,omitempty"`
}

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

func (a *app) printStatus(health inbox.Health, activity []inbox.Activity, again bool) error {
	if a.flags.json {
		return a.printJSON(statusOf(health, activity))
	}

	var b strings.Builder

	if again && isTerminal(a.out) {
		b.WriteString("\x1b[H\x1b[2J") // clear the screen
	}

	a.writeHealth(&b, health, activity)
	a.writeBacklog(&b, health.Stats.Consumers)
	writePauses(&b, health)
	a.writeUnpublished(&b, health.Stats.Unpublished)
	b.WriteString("\n")
	a.writeProcesses(&b, health.Processes)
	b.WriteString("\n")
	a.writeUpkeep(&b, health.Stats.Upkeep)
	fmt.Fprintf(&b, "\n%s in tables, %d partitions\n", formatBytes(health.Stats.Bytes), health.Stats.Partitions)

	return a.print(b.String())
}

func (a *app) writeBacklog(b *strings.Builder, consumers []inbox.ConsumerStats) {
	if len(consumers) == 0 {
		b.WriteString("No unfinished events, no dead letters.\n")
	}

	b.WriteString(a.formatTable("CONSUMER RECEIVED LEASED WAITING DEAD OLDEST", convertAll(consumers, consumerRow)))

	for _, s := range consumers {
		if s.BlockedKeys > 0 {
			fmt.Fprintf(b, "%s has %s: inbox dead --blocking\n",
				bridge.Escape(s.Consumer), plural(s.BlockedKeys, "blocked ordering key"))
		}
	}
}

func writePauses(b *strings.Builder, health inbox.Health) {
	for _, consumer := range health.Stats.Paused {
		if healthOf(health, consumer).IgnoresPause {
			fmt.Fprintf(b, "%s keeps running: %s. To end the pause: inbox resume %[1]s\n",
				bridge.Escape(consumer), pauseIsIgnored)

			continue
		}

		fmt.Fprintf(b, "%s is paused: inbox resume %[1]s\n", bridge.Escape(consumer))

		if p, ok := health.Stats.Pauses[consumer]; ok {
			fmt.Fprintf(b, "  paused %s%s\n", ago(p.At), bridge.Escape(describeAuthor(p.By, p.Reason)))
		}
	}
}

func (a *app) writeUpkeep(b *strings.Builder, duties []inbox.UpkeepStats) {
	if len(duties) == 0 {
		b.WriteString("Upkeep has never run: add Inbox.Plugin to every router, or call Inbox.Run.\n")
	}

	rows := convertAll(duties, func(u inbox.UpkeepStats) []string {
		return []string{u.Duty, ago(u.LastSuccess), ago(u.LastFailure)}
	})
	b.WriteString(a.formatTable("UPKEEP DONE FAILED", rows))

	for _, u := range duties {
		if u.LastFailure.After(u.LastSuccess) {
			b.WriteString(bridge.EscapeLines(fmt.Sprintf("\n%s fails: %s\n", u.Duty, u.LastError)))
		}
	}
}

func consumerRow(s inbox.ConsumerStats) []string {
	number := func(n int64) string { return formatCount(n, s.AtLeast) }

	oldest := "-"
	if s.Received+s.Leased+s.Waiting > 0 {
		oldest = formatDuration(s.OldestUnprocessed)
	}

	return []string{s.Consumer, number(s.Received), number(s.Leased), number(s.Waiting), number(s.Dead), oldest}
}

// formatCount marks a lower bound with a plus sign.
func formatCount(n int64, atLeast bool) string {
	if atLeast && n > 0 {
		return strconv.FormatInt(n, 10) + "+"
	}

	return strconv.FormatInt(n, 10)
}

func statusOf(health inbox.Health, activity []inbox.Activity) status {
	stats := health.Stats
	s := status{
		Consumers: convertAll(stats.Consumers, consumerStatusOf), Upkeep: convertAll(stats.Upkeep, dutyStatusOf),
		Paused: append([]string{}, stats.Paused...), Pauses: map[string]attribution{},
		Partitions: stats.Partitions, OldestPartition: orNull(stats.OldestPartition), Bytes: stats.Bytes,
		Processes: convertAll(health.Processes, processStatusOf), Activity: convertAll(activity, activityStatusOf),
		Stalls: alarms(health), Health: convertAll(health.Consumers, healthStatusOf),
		Unpublished: convertAll(stats.Unpublished, unpublishedStatusOf),
	}

	for consumer, p := range stats.Pauses {
		s.Pauses[consumer] = attribution(p)
	}

	for _, consumer := range stats.Paused {
		if healthOf(health, consumer).IgnoresPause {
			s.PauseIgnored = append(s.PauseIgnored, consumer)
		}
	}

	return s
}

func consumerStatusOf(c inbox.ConsumerStats) consumerStatus {
	return consumerStatus{
		Consumer:      c.Consumer,
		Received:      c.Received,
		Leased:        c.Leased,
		Waiting:       c.Waiting,
		Dead:          c.Dead,
		OldestSeconds: c.OldestUnprocessed.Seconds(),
		AtLeast:       c.AtLeast,
		BlockedKeys:   c.BlockedKeys,
	}
}

func dutyStatusOf(u inbox.UpkeepStats) dutyStatus {
	return dutyStatus{u.Duty, orNull(u.LastSuccess), orNull(u.LastFailure), u.LastError}
}
