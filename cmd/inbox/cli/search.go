package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) search() *cobra.Command {
	var q inbox.MessageQuery

	c := &cobra.Command{
		Use:   "search TEXT",
		Short: "Find events by a text in their payloads, originals or outputs",
		Long: `Find events by an exact text, such as an order number or a mail address. The
search covers the payloads of unprocessed events and dead letters, the originals
of edited events, step results, unpublished outputs, replies, and the last
errors of events that were given up. It reads all of them, so it may take long.

The text may be part of a longer one: ann@example.com finds joann@example.com.
Before you erase matches, add delimiters, such as '"ann@example.com"' for JSON.`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			q.Payload = trimLineEnd(args[0])
			if q.Payload == "" {
				return usage("the text is empty")
			}

			if err := refuseEmpty(c); err != nil {
				return err
			}

			ib, err := a.open(c.Context())
			if err != nil {
				return err
			}

			var matches []inbox.Match

			if err := searchAll(c.Context(), ib, q, func(m inbox.Match) { matches = append(matches, m) }); err != nil {
				return err // print nothing, because a pipe would take a partial list for the whole
			}

			if len(matches) == 0 {
				return answerNo("nothing contains the text; the search is case-sensitive, " +
					"and the inbox keeps no payload of a processed event")
			}

			return printRows(a, "KEY STATE RECEIVED FOUND-IN", matches, matchObject, matchRow)
		},
	}
	c.Flags().StringVar(&q.Consumer, "consumer", "", "only events of this consumer")

	return c
}

func matchObject(m inbox.Match) any {
	object := entryOf(m.Entry)
	object.FoundIn = string(m.Part)

	return object
}

func matchRow(m inbox.Match) []string {
	event := fmt.Sprintf("event %s of %s", m.Event.ID, m.Event.Consumer)

	return []string{m.Key.String(), shortState(m.Entry), ago(m.ReceivedAt), string(m.Part), event}
}
