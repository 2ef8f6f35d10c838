package cli

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

var retried = decision{
	verb: "retry", done: "retried", noun: "waiting event", state: inbox.StateWaiting,
	hint: "; if events are due but not handled, check that a subscriber for their consumer and topic is running, " +
		"and see inbox dead --blocking",
}

func (a *app) retry() *cobra.Command {
	var (
		f   filter
		all bool
	)

	c := &cobra.Command{
		Use:   "retry [KEY|EVENT-ID...]",
		Short: "Retry waiting events now",
		Long: `End the backoff of failed events, for example after an outage. Name the events,
or use filters or --all. A named dead letter is requeued, and a named delayed
message runs at once.

` + namesHelp,
		RunE: func(c *cobra.Command, args []string) error {
			names, err := a.selectedNames(c, args, &f, all)
			if err != nil {
				return err
			}

			ib, err := a.open(c.Context())
			if err != nil {
				return err
			}

			if len(names) == 0 {
				const (
					noLimit   = 0
					confirmed = true // inbox retry has no --yes
				)

				return a.decideMatching(c.Context(), ib, retried, &f, noLimit, confirmed)
			}

			// Filters select only waiting events, but a name may also refer to a delayed message or a dead letter.
			f.states = []inbox.State{inbox.StateUnprocessed, inbox.StateDead}

			events, missing, err := a.lookUpNames(c.Context(), ib, f.scope, names)

			switch {
			case err != nil:
				return err
			case len(events) == 0:
				return answerNo("%s", retried.describeMissing(missing))
			case len(missing) > 0: // no error, because waiting events may succeed at any time
				fmt.Fprintln(a.err, "warning:", retried.describeMissing(missing))
			}

			if slices.ContainsFunc(events, retried.skips) {
				return answerNo("nothing was retried: %s", retried.whySkipped(events...))
			}

			n, err := ib.Requeue(c.Context(), keysOf(events)...)

			switch {
			case err != nil:
				return err
			case n == 0:
				return retried.noMatch()
			}

			return a.printDone(retried, n)
		},
	}
	f.addTo(c, retried.state)
	c.Flags().BoolVar(&all, "all", false, "all waiting events")

	return c
}
