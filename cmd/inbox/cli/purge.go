package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) purge() *cobra.Command {
	var (
		age    time.Duration
		bucket string
	)

	c := &cobra.Command{
		Use:   "purge --older-than 30d",
		Short: "Delete old processed events",
		Long: `Delete old processed events and their outputs. Unprocessed events are kept, and
so are events whose messages wait to be published: see inbox unpublished.
Nothing is archived: if your services archive events, use inbox archive export.

If --older-than is below the services' retention, the command asks for
confirmation on a terminal, and prints a warning in a script.

The purge sleeps 90% of the time to limit the load on the database. It commits
in batches, so you can interrupt it at any time.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if !c.Flags().Changed("older-than") {
				return usage("--older-than is missing")
			}

			if c.Flags().Changed("archive") { // an empty URL is an error, not a purge without an archive
				return a.exportOlder(c.Context(), age, bucket, "")
			}

			return a.purgeOlder(c.Context(), age)
		},
	}
	a.addPurgeFlags(c, &age)
	c.Flags().StringVar(&bucket, "archive", "", "deprecated: use inbox archive export `BUCKET`")

	return c
}

func (a *app) addPurgeFlags(c *cobra.Command, age *time.Duration) {
	c.Flags().Var((*durationFlag)(age), "older-than", "events processed longer ago than this, such as 30d or 12h")
	c.Flags().BoolVar(&a.flags.yes, "yes", false, "do not ask if --older-than is below the services' retention")
}

func (a *app) purgeOlder(ctx context.Context, age time.Duration, opts ...inbox.Option) error {
	bar := a.progress("purged", 0)

	ib, err := a.open(ctx, append(opts, inbox.WithHooks(inbox.Hooks{Purging: bar.show}))...)
	if err != nil {
		return err
	}

	if err := a.confirmPurge(ctx, ib, age); err != nil {
		return err
	}

	began := time.Now()
	bar.began = began
	rows, err := ib.Purge(ctx, age)

	bar.end()

	if err == nil {
		err = a.warnOfUnpublished(ctx, ib, age)
	}

	if a.flags.json {
		return errors.Join(err, a.printJSON(map[string]int64{"purged": rows}))
	}

	fmt.Fprintf(a.out, "%d purged in %s\n", rows, time.Since(began).Round(time.Millisecond))

	return err
}

func (a *app) partitions() *cobra.Command {
	return &cobra.Command{
		Use:   "partitions",
		Short: "List the inbox table's partitions and when they were last used",
		Args:  cobra.NoArgs,
		RunE: a.withInbox(func(ctx context.Context, ib *inbox.Inbox, _ []string) error {
			partitions, err := ib.Partitions(ctx)
			if err != nil {
				return err
			}

			if len(partitions) == 0 {
				return answerNo("the inbox table has no partitions")
			}

			return printRows(a, "NAME UNTIL ROWS SIZE STATE", partitions, partitionObject, partitionRow)
		}),
	}
}

func partitionObject(p inbox.Partition) any {
	return map[string]any{
		"name": p.Name, "from": orNull(p.From), "to": orNull(p.To), "rows": p.Rows, "bytes": p.Bytes,
		"unprocessed": p.Unprocessed, "newest_processed": orNull(p.NewestProcessed),
	}
}

func partitionRow(p inbox.Partition) []string {
	isDefaultPartition := p.To.IsZero()

	until := ""
	state := "processed " + ago(p.NewestProcessed)
	if !isDefaultPartition {
		until = p.To.UTC().Format("01-02 15:04")
	}

	switch {
	case p.Unprocessed:
		state = "unprocessed"
	case isDefaultPartition:
		state = "" // nobody knows when an event in the default partition was last processed
	case p.NewestProcessed.IsZero():
		state = "empty"
	}

	return []string{p.Name, until, fmt.Sprint(p.Rows), formatBytes(p.Bytes), state}
}
