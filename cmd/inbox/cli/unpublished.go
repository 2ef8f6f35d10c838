package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// whyUnpublished returns the last error or, if there is none, explains why messages can wait without an error.
func whyUnpublished(lastError string) string {
	return cmp.Or(lastError, "no error: the process stopped before it published the messages or recorded the result; "+
		"a redelivery, or Inbox.Plugin on the consumer's router, publishes them")
}

// describePoisonCopy returns "copy of dead letter KEY" if the event records a dead letter's copy for the poison topic,
// and "" otherwise.
func describePoisonCopy(ev inbox.Event) string {
	key := bridge.DeadLetterOf(ev.Source, ev.ID)
	if key == "" {
		return ""
	}

	return "copy of dead letter " + key
}

func (a *app) unpublished() *cobra.Command {
	var (
		f     = inbox.Filter{Unpublished: true, Brief: true}
		limit int
	)

	c := &cobra.Command{
		Use:   "unpublished",
		Short: "List handled events whose messages wait to be published",
		Long: `List handled events whose messages wait to be published, oldest first. Their
publishing has failed, or has not finished within 30 seconds. A redelivery,
Inbox.Plugin on the consumer's router, or the subscriber of a stored message
tries again. The list includes the copies of dead letters for WithPoisonQueue.

To give up all of a consumer's waiting messages, for every topic:
  inbox unpublished --consumer billing --limit 0 --json | inbox discard -`,
		Args:    cobra.NoArgs,
		PreRunE: checkListFlags,
		RunE: a.withInbox(func(ctx context.Context, ib *inbox.Inbox, _ []string) error {
			return a.listUnpublished(ctx, ib, f, limit)
		}),
	}
	c.Flags().StringVar(&f.Consumer, "consumer", "", "only events of this consumer")
	c.Flags().Var((*durationFlag)(&f.OlderThan), "older-than",
		"only events whose messages have waited for longer than this")
	c.Flags().IntVar(&limit, "limit", 50, "the maximum number to list, or 0 for all")

	return c
}

func (a *app) listUnpublished(ctx context.Context, ib *inbox.Inbox, f inbox.Filter, limit int) error {
	var rows [][]string

	found := 0

	for e, err := range ib.Entries(ctx, f) {
		if err != nil {
			return err
		}

		found++
		if limit > 0 && found > limit {
			fmt.Fprintln(a.err, "there are more: --limit 0 lists all")

			break
		}

		if !a.flags.json {
			why := e.Event.Consumer + ": " + whyUnpublished(e.LastError)
			rows = append(rows, []string{
				e.Key.String(), ago(e.UnpublishedSince), e.Event.ID, describePoisonCopy(e.Event), why,
			})
		} else if err := a.printJSON(entryOf(e, false)); err != nil {
			return err
		}
	}

	if found == 0 {
		return answerNo("no event with unpublished messages matches")
	}

	return a.print(a.formatTable("KEY SINCE EVENT", rows))
}

// unpublishedStatus is the JSON form of a consumer's unpublished messages. Fields are never removed or renamed.
type unpublishedStatus struct {
	Consumer      string  `json:"consumer"`
	Events        int64   `json:"events"`
	OldestSeconds float64 `json:"oldest_seconds"`
	LastError     string  `json:"last_error"`
	AtLeast       bool    `json:"at_least"`
}

func unpublishedStatusOf(u inbox.UnpublishedStats) unpublishedStatus {
	return unpublishedStatus{u.Consumer, u.Events, u.Oldest.Seconds(), u.LastError, u.AtLeast}
}

// writeUnpublished adds a section to the status, or nothing if no messages wait.
func (a *app) writeUnpublished(b *strings.Builder, consumers []inbox.UnpublishedStats) {
	if len(consumers) == 0 {
		return
	}

	rows := convertAll(consumers, func(u inbox.UnpublishedStats) []string {
		return []string{
			u.Consumer, formatCount(u.Events, u.AtLeast), formatDuration(u.Oldest), whyUnpublished(u.LastError),
		}
	})

	b.WriteString("\nHandled events have messages that wait to be published: inbox unpublished\n")
	b.WriteString(a.formatTable("CONSUMER UNPUBLISHED OLDEST", rows))
}

// warnOfUnpublished reports the old events that a purge has kept.
func (a *app) warnOfUnpublished(ctx context.Context, ib *inbox.Inbox, age time.Duration) error {
	const most = 1000

	entries, err := collect(ib.Entries(ctx, inbox.Filter{Unpublished: true, Brief: true, Limit: most}))

	var kept int64

	for _, e := range entries {
		if time.Since(e.ProcessedAt) >= age {
			kept++
		}
	}

	if kept == 0 {
		return err
	}

	events := plural(kept, "old event")
	if len(entries) == most {
		events = "at least " + events
	}

	fmt.Fprintf(a.err, "warning: kept %s whose messages wait to be published: inbox unpublished\n", events)

	return nil
}
