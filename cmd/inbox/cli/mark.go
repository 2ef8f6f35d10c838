package cli

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) mark() *cobra.Command {
	marks := map[string]inbox.ConsumerMark{
		"retired":        inbox.MarkRetired,
		"scales-to-zero": inbox.MarkScalesToZero,
		"none":           inbox.MarkNone,
	}

	c := &cobra.Command{
		Use:   "mark CONSUMER... retired|scales-to-zero|none",
		Short: "Say that a consumer may be without a process",
		Long: `Say that a consumer may be without a process, which ends its alarm.
  retired         it was removed or renamed; the mark ends if it starts again
  scales-to-zero  its processes run only when there is work
  none            removes the mark
A mark does not affect the handling of events. Stored events that wait for too
long still raise an alarm. A retired consumer's retention and archive no longer
keep the table's old rows from being deleted.`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			for i := range args {
				args[i] = trimLineEnd(args[i])
			}

			consumers, name := args[:len(args)-1], args[len(args)-1]

			mark, ok := marks[name]
			if !ok {
				return usage("the mark must be retired, scales-to-zero or none, not %q", name)
			}

			return a.markAll(c.Context(), consumers, mark, name)
		},
	}
	a.addReasonFlag(c, "a `text` that inbox status shows with the mark")

	return c
}

// markAll marks no consumer unless it knows all of them.
func (a *app) markAll(ctx context.Context, consumers []string, mark inbox.ConsumerMark, markName string) error {
	ib, err := a.open(ctx)
	if err != nil {
		return err
	}

	known, err := markable(ctx, ib)
	if err != nil {
		return err
	}

	for _, consumer := range consumers {
		if !slices.Contains(known, consumer) {
			return answerNo("inbox status lists no consumer %q%s", consumer, suggest(consumer, known))
		}
	}

	for _, consumer := range consumers {
		if err := ib.MarkConsumer(ctx, consumer, mark, a.attribution()); err != nil {
			return err
		}

		if err := a.printResult(map[string]string{"marked": consumer, "mark": markName}, "marked"); err != nil {
			return err
		}
	}

	return nil
}

// markable returns the consumers of inbox status, and also the consumers that have left it but still have a retention.
func markable(ctx context.Context, ib *inbox.Inbox) ([]string, error) {
	health, err := ib.Health(ctx, defaultTolerance)
	if err != nil {
		return nil, err
	}

	names, err := ib.Consumers(ctx)
	for _, c := range health.Consumers {
		names = append(names, c.Consumer)
	}

	return slices.Compact(slices.Sorted(slices.Values(names))), err
}
