package cli

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) copy() *cobra.Command {
	var stopped bool

	c := &cobra.Command{
		Use:   "copy",
		Short: "Copy the inbox to another database or database engine",
		Long: `Copy the inbox to the database in INBOX_NEW_DSN, which may use another engine.

Without --stopped, only the records of processed events are copied, and services
may keep running. You can interrupt the copy, and repeat it to add newer events.

With --stopped, unprocessed messages and dead letters are copied too. Stop your
services first, or these messages are handled in both databases.

The source tables are only read. The target tables must exist and contain no
unfinished events. If their name differs, set INBOX_NEW_TABLE. The steps are at
https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#another-kind-of-database`,
		Args: cobra.NoArgs,
		RunE: a.withInbox(func(ctx context.Context, from *inbox.Inbox, _ []string) error {
			to, err := a.openNew(ctx)
			if err != nil {
				return fmt.Errorf("the new database: %w", err)
			}

			return a.copyTo(ctx, from, to, stopped)
		}),
	}
	c.Flags().BoolVar(&stopped, "stopped", false, "confirm that all services are stopped, and copy everything")

	return c
}

// openNew opens the target of the copy, which INBOX_NEW_DSN and INBOX_NEW_TABLE name.
func (a *app) openNew(ctx context.Context) (*inbox.Inbox, error) {
	dsn := normalizeDSN(a.getenv("INBOX_NEW_DSN"))
	if dsn == "" {
		return nil, usage("set INBOX_NEW_DSN, which has the same format as INBOX_DSN")
	}

	table := cmp.Or(a.getenv("INBOX_NEW_TABLE"), a.flags.table)

	_, ib, err := a.connectTo(ctx, dsn, table, inbox.WithoutPreparedStatements()) // as in connect
	if err != nil {
		return nil, err
	}

	return ib, checkMigrated(ctx, ib, table)
}

// copyTo copies the records of processed events and, if all is true, the unfinished events too.
func (a *app) copyTo(ctx context.Context, from, to *inbox.Inbox, all bool) error {
	var processed, unfinished int64

	bar := a.progress("copied", unknownTotal)
	err := from.CopyProcessed(ctx, to, func(events int64) {
		processed = events
		bar.at(events)
	})

	if err == nil && all {
		unfinished, err = from.CopyUnfinished(ctx, to)
	}

	bar.end()

	if err != nil {
		return err
	}

	text := fmt.Sprintf("%d processed events copied", processed)
	if all {
		text = fmt.Sprintf("%d processed and %d unfinished events copied", processed, unfinished)
	}

	return a.printResult(map[string]int64{"processed": processed, "unfinished": unfinished}, text)
}
