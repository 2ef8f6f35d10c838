package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) dead() *cobra.Command {
	var (
		f     filter
		limit int
	)

	c := &cobra.Command{
		Use:     "dead",
		Short:   "List and search dead letters, oldest first",
		Args:    cobra.NoArgs,
		PreRunE: checkListFlags,
		RunE: a.withInbox(func(ctx context.Context, ib *inbox.Inbox, _ []string) error {
			var (
				found = 0
				page  []inbox.Entry
			)

			for e, err := range f.list(ctx, ib, time.Now()) {
				if err != nil {
					return err
				}

				if limit > 0 && found == limit {
					fmt.Fprintf(a.err, "there are more: --limit 0 lists all\n")

					break
				}

				found++

				page = append(page, e)
				if len(page) == rowsPerTable {
					if err := a.printDead(ctx, ib, page); err != nil {
						return err
					}

					page = page[:0]
				}
			}

			defer a.warnOfOtherCase(&f) // print the warning below the table, where it stays visible

			if found == 0 {
				return answerNo("no dead letter matches")
			}

			return a.printDead(ctx, ib, page)
		}),
	}
	f.addTo(c, inbox.StateDead)
	c.Flags().IntVar(&limit, "limit", 50, "the maximum number to list, or 0 for all")

	return c
}

func (a *app) printDead(ctx context.Context, ib *inbox.Inbox, entries []inbox.Entry) error {
	if err := a.completeList(ctx, ib, entries); err != nil {
		return err
	}

	return a.printEntryTable("KEY DEAD EVENT", entries, func(e inbox.Entry) []string {
		why := plural(int64(e.Attempts), "attempt")

		switch {
		case e.Refused:
			why = "refused"
		case e.Collision, e.Rejected && e.Attempts == 0: // a dead letter on arrival, as for a missing id
			why = "not attempted"
		case e.Rejected:
			why = "rejected"
		}

		blockage := ""
		if e.Blocking {
			blockage = "blocks " + describeBlockage(e)
		}

		// The last two cells have no heading, so formatTable prints them below the row.
		return []string{
			e.Key.String(), formatDuration(time.Since(e.DeadAt)), e.Event.ID,
			e.Event.Consumer + ": " + why + ": " + e.LastError, blockage,
		}
	})
}
