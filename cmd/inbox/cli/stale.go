package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) stale() *cobra.Command {
	var age time.Duration

	c := &cobra.Command{
		Use:   "stale",
		Short: "List old events that are neither processed nor dead",
		Long: `List events that were received a while ago and are neither processed nor dead.
At most the oldest 1,000 events are listed.`,
		Args: cobra.NoArgs,
		RunE: a.withInbox(func(ctx context.Context, ib *inbox.Inbox, _ []string) error {
			filter := inbox.Filter{State: inbox.StateUnprocessed, OlderThan: age, Limit: 1000, Brief: true}
			entries, err := collect(ib.Entries(ctx, filter))
			if err != nil {
				return err
			}

			if len(entries) == 0 {
				return answerNo("no event has waited for longer than %s", formatDuration(age))
			}

			if err := a.completeList(ctx, ib, entries); err != nil {
				return err
			}

			return a.printList(entries)
		}),
	}
	age = 10 * time.Minute
	c.Flags().Var((*durationFlag)(&age), "older-than", "events received longer ago than this")

	return c
}
