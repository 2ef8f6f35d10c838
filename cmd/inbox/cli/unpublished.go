package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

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
ib.Plugin on the consumer's router, or the subscriber of a stored message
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
		} else if err := a.printJSON(entryOf(e)); err != nil {
			return err
		}
	}

	if found == 0 {
		return answerNo("no event with unpublished messages matches")
	}

	return a.print(a.formatTable("KEY SINCE EVENT", rows))
}
