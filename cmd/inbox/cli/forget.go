package cli

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) forget() *cobra.Command {
	var (
		flags  eventFlags
		window windowFlags
	)

	c := &cobra.Command{
		Use:   "forget (EVENT-ID | --since TIME | --all) --consumer NAME",
		Short: "Forget events, so that their next delivery is handled again",
		Long: `Forget the events that a consumer has handled in a window of time, or one event
by its id and --source. A replay of the topic then runs these events again, with
their writes and messages, and skips all others.

Without --yes, the command only counts, and prints the flags to add. It changes
nothing until it has the answers that the window needs:

  --unfinished  Stored messages, and dead letters that block their key, run
                before the replay (keep), or only in their place in it (delete).
  --results     The replay skips the functions of Once (keep), or repeats
                their calls (delete).

A window always keeps other dead letters, and the events that were given up,
erased or edited. It ends when the command begins, at the latest.

The command commits in batches, so you can interrupt it at any time.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := refuseEmpty(c); err != nil && len(args) == 0 { // one event may have no source
				return err
			}

			hasWindow := slices.ContainsFunc([]string{"since", "until", "all", "unfinished", "results", "list"}, c.Flags().Changed)

			switch {
			case flags.consumer == "":
				return usage("--consumer is missing: each consumer has its own record of an event")
			case len(args) == 1 && hasWindow:
				return usage("--since, --until, --all, --unfinished, --results and --list do not apply to an event's id")
			case len(args) == 1:
				return a.forgetEvent(c.Context(), flags, args[0])
			case c.Flags().Changed("time"):
				return usage("--time applies only to an event's id")
			default:
				return a.forgetWindow(c.Context(), flags, window)
			}
		},
	}
	flags.addTo(c)
	window.addTo(c)
	c.Flags().BoolVar(&a.flags.yes, "yes", false, "confirm the deletion")

	return c
}

func (a *app) forgetEvent(ctx context.Context, flags eventFlags, id string) error {
	ev, err := flags.event(id)
	if err != nil {
		return err
	}

	ib, err := a.open(ctx)
	if err != nil {
		return err
	}

	found, err := entriesByKey(ctx, ib, inbox.KeyOf(ev))
	if err == nil && len(found) == 0 {
		found, err = entriesByKey(ctx, ib, keysInOtherCase(ev)...)
		if len(found) > 0 {
			ev.ID = found[0].Event.ID
		}
	}

	switch {
	case err != nil:
		return err
	case len(found) == 0:
		const scanned = false // inbox forget has no --scan

		return answerNo("%s", notFound(id, flags, scanned, nil))
	// Forgetting the event would also delete its stored message.
	case found[0].Message != nil:
		return answerNo("the event is %s, and the inbox has the only copy of its message: use requeue, "+
			"retry, cancel or discard, or subscribe to its topic %q", found[0].State, found[0].Topic)
	case !a.flags.yes:
		return answerNo(
			"the event is %s: add --yes to delete its record, so that its next delivery is handled again",
			describeState(found[0]))
	}

	if _, err := ib.Forget(ctx, ev); err != nil {
		return err
	}

	return a.printResult(map[string]int64{"forgotten": 1}, "forgotten")
}
