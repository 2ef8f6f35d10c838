package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) pause() *cobra.Command {
	return a.pauseOrResume("pause", "paused", (*inbox.Inbox).Pause, "Stop dispatching a consumer's stored messages", `
The pause reaches all processes within seconds, and lasts until inbox resume.
Running handlers finish, and new messages are still stored.`)
}

func (a *app) resume() *cobra.Command {
	return a.pauseOrResume("resume", "resumed", (*inbox.Inbox).Resume, "Resume a paused consumer", `
The consumer then handles the messages that were stored during the pause.`)
}

func (a *app) pauseOrResume(verb, done string, do func(ib *inbox.Inbox, ctx context.Context, consumer string) error, short, long string) *cobra.Command {
	return &cobra.Command{
		Use:   verb + " CONSUMER",
		Short: short,
		Long:  short + ".\n" + long,
		Args:  cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			consumer := trimLineEnd(args[0])

			ib, err := a.open(c.Context())
			if err != nil {
				return err
			}

			before, err := ib.Stats(c.Context())
			if err != nil {
				return err
			}

			if verb == "resume" && !slices.Contains(before.Paused, consumer) {
				return answerNo("%q is not paused", consumer)
			}

			if err := do(ib, c.Context(), consumer); err != nil {
				return err
			}

			if verb == "pause" && !slices.ContainsFunc(before.Consumers, func(s inbox.ConsumerStats) bool { return s.Consumer == consumer }) {
				fmt.Fprintf(a.err, "warning: %q has no stored messages; check the consumer name\n", consumer)
			}

			if a.flags.json {
				return a.printJSON(map[string]string{done: consumer})
			}

			_, err = fmt.Fprintln(a.out, done)

			return err
		},
	}
}
