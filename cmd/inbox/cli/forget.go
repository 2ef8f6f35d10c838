package cli

import (
	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) forget() *cobra.Command {
	var flags eventFlags

	c := &cobra.Command{
		Use:   "forget EVENT-ID --consumer NAME --source NAME",
		Short: "Forget an event, so that its next delivery is handled again",
		Args:  cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			ev, err := flags.event(args[0])
			if err != nil {
				return err
			}

			if ev.Consumer == "" {
				return usage("--consumer is missing: each consumer has its own record of an event")
			}

			ib, err := a.open(c.Context())
			if err != nil {
				return err
			}

			found, err := entriesByKey(c.Context(), ib, inbox.KeyOf(ev))
			if err == nil && len(found) == 0 {
				found, err = entriesByKey(c.Context(), ib, keysInOtherCase(ev)...)
				if len(found) > 0 {
					ev.ID = found[0].Event.ID
				}
			}

			switch {
			case err != nil:
				return err
			case len(found) == 0:
				const scanned = false // inbox forget has no --scan

				return answerNo("%s", notFound(args[0], flags, scanned, nil))
			// Forgetting the event would also delete its stored message.
			case found[0].Message != nil:
				return answerNo("the event is %s, and the inbox has the only copy of its message: use requeue, "+
					"retry, cancel or discard, or subscribe to its topic %q", found[0].State, found[0].Topic)
			case !a.flags.yes:
				return answerNo(
					"the event is %s: add --yes to delete its record, so that its next delivery is handled again",
					describeState(found[0]))
			}

			if _, err := ib.Forget(c.Context(), ev); err != nil {
				return err
			}

			return a.printResult(map[string]int64{"forgotten": 1}, "forgotten")
		},
	}
	flags.addTo(c)
	c.Flags().BoolVar(&a.flags.yes, "yes", false, "confirm the deletion")

	return c
}
