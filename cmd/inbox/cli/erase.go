package cli

import (
	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

var erased = decision{verb: "erase", done: "erased", noun: "event", kind: inbox.ResolutionErased}

func (a *app) erase() *cobra.Command {
	var s scope

	c := &cobra.Command{
		Use:   "erase KEY|EVENT-ID...",
		Short: "Erase the payloads, outputs, step results and history of events",
		Long: `Erase the payloads, outputs, step results and history of events, for example
after an erasure request. The events stay on record as erased, with your login
and the reason. Unprocessed events are never handled, and redeliveries are
skipped. The dead letters of duplicates with the same id and another payload are
erased too. Unpublished messages are never sent. Archives, backups and the
recent errors in heartbeats are not changed.

` + namesHelp,
		Args: cobra.MinimumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			const all = false // inbox erase has no --all

			names, err := a.selectedNames(c, args, &filter{scope: s}, all)
			if err != nil {
				return err
			}

			ib, err := a.open(c.Context())
			if err != nil {
				return err
			}

			events, err := a.requireEvents(c.Context(), ib, erased, s, names)
			if err != nil {
				return err
			}

			if !a.flags.yes {
				a.listOnStderr(events)

				return answerNo("add --yes to erase %s; this cannot be undone", plural(int64(len(events)), "event"))
			}

			return a.decideEvents(c.Context(), ib, erased, events)
		},
	}
	s.addTo(c)
	a.addReasonFlag(c, eventsReasonHelp)
	c.Flags().BoolVar(&a.flags.yes, "yes", false, "erase the events instead of listing them")

	return c
}
