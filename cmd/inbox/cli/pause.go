package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

func (a *app) pause() *cobra.Command {
	var force bool

	c := &cobra.Command{
		Use:   "pause CONSUMER",
		Short: "Stop dispatching a consumer's stored messages",
		Long: `Stop dispatching a consumer's stored messages.

The pause reaches all processes within seconds, and lasts until inbox resume.
Running handlers finish, and new messages are still stored. inbox status shows
your login and the reason.
A consumer that runs under the middleware alone cannot be paused.`,
		Args: cobra.ExactArgs(1),
		RunE: a.withInbox(func(ctx context.Context, ib *inbox.Inbox, args []string) error {
			consumer := trimLineEnd(args[0])

			stats, err := ib.Stats(ctx)
			if err == nil && !force {
				err = a.checkConsumer(ctx, ib, consumer, stats)
			}

			if err != nil {
				return err
			}

			err = ib.PauseAs(ctx, a.attribution(), consumer)
			if errors.Is(err, inbox.ErrNotPausable) {
				return negativeAnswer{err}
			}
			if err != nil {
				return err
			}

			a.warnIfPauseIsIgnored(ctx, ib, consumer)

			return a.printResult(map[string]string{"paused": consumer}, "paused")
		}),
	}
	c.Flags().BoolVar(&force, "force", false, "pause an unknown consumer whose name resembles a known name")
	a.addReasonFlag(c, "a `text` that inbox status shows during the pause")

	return c
}

// checkConsumer refuses a name that looks mistyped. It only warns of other unknown names, because a consumer may be
// paused before its first start.
func (a *app) checkConsumer(ctx context.Context, ib *inbox.Inbox, consumer string, stats inbox.Stats) error {
	// A consumer in stats has unfinished events or dead letters, so its name is right.
	if slices.ContainsFunc(stats.Consumers, func(s inbox.ConsumerStats) bool { return s.Consumer == consumer }) {
		return nil
	}

	known, err := ib.Consumers(ctx)
	if err != nil {
		return err
	}

	if slices.Contains(known, consumer) {
		return a.warnUnlessSubscribed(ctx, ib, consumer)
	}

	if suggestion := suggest(consumer, known); suggestion != "" {
		return answerNo("no consumer %q is known%s Nothing was paused; add --force if the name is right",
			consumer, suggestion)
	}

	fmt.Fprintf(a.err, "warning: no consumer %q is known; check the consumer name\n", consumer)

	return nil
}

// warnUnlessSubscribed warns if no process reports a subscription of the inbox for the consumer, whether running or
// ended. A pause affects only such subscriptions.
func (a *app) warnUnlessSubscribed(ctx context.Context, ib *inbox.Inbox, consumer string) error {
	health, err := ib.Health(ctx, defaultTolerance)
	// A consumer that ignores pauses needs no warning here: PauseAs refuses it, or warnIfPauseIsIgnored warns of it.
	if err != nil || healthOf(health, consumer).IgnoresPause {
		return err
	}

	hasSubscriber := func(c inbox.ProcessConsumer) bool {
		return c.Consumer == consumer && (c.Subscribed || c.Unsubscribed)
	}
	for _, p := range health.Processes {
		if slices.ContainsFunc(p.Consumers, hasSubscriber) {
			return nil
		}
	}

	fmt.Fprintf(a.err, "warning: %q has no stored messages, and no process reports a subscriber for it; "+
		"a pause does not stop the middleware alone\n", consumer)

	return nil
}

// warnIfPauseIsIgnored warns if some processes run the consumer under the middleware alone and so keep running, as may
// happen during a rollout.
func (a *app) warnIfPauseIsIgnored(ctx context.Context, ib *inbox.Inbox, consumer string) {
	health, err := ib.Health(ctx, defaultTolerance)
	if err == nil && healthOf(health, consumer).IgnoresPause {
		fmt.Fprintf(a.err, "warning: %q keeps running: %s\n", consumer, pauseIsIgnored)
	}
}

const pauseIsIgnored = "processes under the middleware alone ignore the pause; they need ib.AddHandler"

func (a *app) resume() *cobra.Command {
	return &cobra.Command{
		Use:   "resume CONSUMER",
		Short: "Resume a paused consumer",
		Long: `Resume a paused consumer.

The consumer then handles the messages that were stored during the pause.`,
		Args: cobra.ExactArgs(1),
		RunE: a.withInbox(func(ctx context.Context, ib *inbox.Inbox, args []string) error {
			consumer := trimLineEnd(args[0])

			stats, err := ib.Stats(ctx)
			if err != nil {
				return err
			}

			if !slices.Contains(stats.Paused, consumer) {
				return answerNo("%q is not paused%s", consumer, suggest(consumer, stats.Paused))
			}

			if err := ib.Resume(ctx, consumer); err != nil {
				return err
			}

			return a.printResult(map[string]string{"resumed": consumer}, "resumed")
		}),
	}
}
