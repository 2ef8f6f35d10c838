package cli

import (
	"context"
	"errors"
	"fmt"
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
At most 1,000 events are listed, oldest first. Delayed and postponed messages
that are not due come last.`,
		Args:   cobra.NoArgs,
		PreRun: func(*cobra.Command, []string) { a.waits.isCheck.Store(true) },
		RunE: a.withInbox(func(ctx context.Context, ib *inbox.Inbox, _ []string) error {
			entries, err := findStale(ctx, ib, age)
			if err == nil && len(entries) == 0 {
				return answerNo("no event has waited for longer than %s", formatDuration(age))
			}

			if err == nil {
				err = a.completeList(ctx, ib, entries)
			}

			if len(entries) == maxStale {
				defer fmt.Fprintln(a.err, "there may be more: inbox status counts them")
			}

			return errors.Join(err, a.printList(entries))
		}),
	}
	age = 10 * time.Minute
	c.Flags().Var((*durationFlag)(&age), "older-than", "events received longer ago than this")

	return c
}

const maxStale = 1000

// findStale returns up to maxStale unprocessed events, also after an error. Delayed messages get only the places that
// late events leave. They are not omitted, because they also keep an old partition from being dropped.
func findStale(ctx context.Context, ib *inbox.Inbox, age time.Duration) (entries []inbox.Entry, failure error) {
	var delayed []inbox.Entry

	for e, err := range ib.Entries(ctx, inbox.Filter{State: inbox.StateUnprocessed, OlderThan: age, Brief: true}) {
		isDelayed := e.Attempts == 0 && time.Until(e.NextAttemptAt) > 0

		switch {
		case err != nil:
			failure = err
		case !isDelayed:
			entries = append(entries, e)
		case len(delayed) < maxStale:
			delayed = append(delayed, e)
		}

		if len(entries) == maxStale {
			break
		}
	}

	entries = append(entries, delayed...)

	return entries[:min(len(entries), maxStale)], failure
}
