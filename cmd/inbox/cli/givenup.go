package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) givenUp() *cobra.Command {
	var (
		q     = inbox.MessageQuery{State: inbox.StateGivenUp, Limit: 1000}
		limit int
	)

	c := &cobra.Command{
		Use:   "given-up",
		Short: "List the events that were given up, latest first",
		Long: `List the events that were discarded, cancelled, erased or expired before they
were finished, latest first, with who gave them up and why. It reads all
resolutions and step results, so it may take long.`,
		Args:    cobra.NoArgs,
		PreRunE: checkListFlags,
		RunE: a.withInbox(func(ctx context.Context, ib *inbox.Inbox, _ []string) error {
			entries, more, err := latestGivenUp(ctx, ib, q, limit)

			switch {
			case err != nil:
				return err
			case len(entries) == 0:
				return answerNo("no matching event was given up")
			case more:
				fmt.Fprintf(a.err, "there are more: --limit 0 lists all\n")
			}

			return a.printGivenUp(entries)
		}),
	}
	c.Flags().StringVar(&q.Consumer, "consumer", "", "only events of this consumer")
	c.Flags().IntVar(&limit, "limit", 50, "the maximum number to list, or 0 for all")

	return c
}

// latestGivenUp returns up to limit events that were given up, the latest first, or all of them if limit is 0. It has
// to read every match, because no index orders events by the time of their resolution.
func latestGivenUp(
	ctx context.Context, ib *inbox.Inbox, q inbox.MessageQuery, limit int,
) (latest []inbox.Entry, more bool, err error) {
	trim := func() {
		slices.SortStableFunc(latest, func(a, b inbox.Entry) int { return b.Resolution.At.Compare(a.Resolution.At) })

		if limit > 0 && len(latest) > limit {
			latest = latest[:limit]
			more = true
		}
	}

	err = searchAll(ctx, ib, q, func(m inbox.Match) {
		latest = append(latest, m.Entry)
		// Trimming at about twice the limit bounds the memory without sorting after every match.
		if limit > 0 && len(latest)/2 > limit {
			trim()
		}
	})

	trim()

	return latest, more, err
}

func (a *app) printGivenUp(entries []inbox.Entry) error {
	return a.printEntryTable("KEY RESOLUTION AGO", entries, func(e inbox.Entry) []string {
		r := e.Resolution
		event := fmt.Sprintf("event %s of %s", e.Event.ID, e.Event.Consumer)

		return []string{
			e.Key.String(), string(r.Kind), formatDuration(time.Since(r.At)), event + describeAuthor(r.By, r.Reason),
		}
	})
}
