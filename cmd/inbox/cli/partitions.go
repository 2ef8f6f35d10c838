package cli

import (
	"context"
	"fmt"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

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

	return []string{p.Name, until, fmt.Sprint(p.Rows), humanize.Bytes(uint64(p.Bytes)), state}
}
