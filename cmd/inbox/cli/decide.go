package cli

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

// decision is a change that a command applies to events.
type decision struct {
	verb, done string // the command and its past participle, such as "requeue" and "requeued"
	noun       string // what the output calls a matching event, such as "dead letter"
	state      inbox.State
	kind       inbox.ResolutionKind // "" for a decision that requeues events instead of giving them up
	hint       string               // advice that is appended when events were not changed

	unpublished bool // the decision also applies to named events whose messages wait to be published
}

var (
	requeued  = decision{verb: "requeue", done: "requeued", noun: "dead letter", state: inbox.StateDead}
	discarded = decision{
		verb:        "discard",
		done:        "discarded",
		noun:        "dead letter",
		state:       inbox.StateDead,
		kind:        inbox.ResolutionDiscarded,
		hint:        "; for a waiting event, use inbox cancel",
		unpublished: true,
	}
	cancelled = decision{
		verb:  "cancel",
		done:  "cancelled",
		noun:  "unprocessed event",
		state: inbox.StateUnprocessed,
		kind:  inbox.ResolutionCancelled,
		hint:  "; an event cannot be cancelled while its handler runs, and a dead letter needs inbox discard",
	}
)

// givesUp reports whether the decision ends events with a resolution. The other decisions requeue events.
func (d decision) givesUp() bool { return d.kind != "" }

func (d decision) noMatch() error { return answerNo("no %s matches%s", d.noun, d.hint) }

// apply applies a decision to events, and returns how many it has changed. Only decisions that give events up record
// their author.
func (a *app) apply(ctx context.Context, ib *inbox.Inbox, d decision, events []inbox.Entry) (int64, error) {
	if !d.givesUp() {
		return ib.Requeue(ctx, keysOf(events)...)
	}

	return ib.Resolve(ctx, inbox.Resolution{Kind: d.kind, By: a.login(), Reason: a.flags.reason}, keysOf(events)...)
}

func (a *app) requeue() *cobra.Command {
	return a.decisionCommand(requeued, "Handle dead letters again", `
A subscriber of their consumer and topic dispatches them, with the full number
of attempts. Use --limit to try a fix on a few dead letters first.`)
}

func (a *app) discard() *cobra.Command {
	return a.decisionCommand(discarded, "Discard dead letters or unpublished messages", `
The messages are deleted. Their events stay on record as discarded, with your
login, the reason and the last error. A redelivery is skipped.

Filters and --all select only dead letters. To give up messages that wait to be
published, name their events; inbox unpublished lists them.`)
}

func (a *app) cancel() *cobra.Command {
	return a.decisionCommand(cancelled, "Cancel waiting or delayed events", `
Their messages are deleted without being handled, which releases their ordering
keys. Their events stay on record as cancelled, with your login, the reason and
the last error. A redelivery is skipped.`)
}

func (a *app) decisionCommand(d decision, short, long string) *cobra.Command {
	var (
		f     filter
		all   bool
		limit int64
	)

	c := &cobra.Command{
		Use:   d.verb + " [KEY|EVENT-ID...]",
		Short: short,
		Long: short + "." + long + "\n\n" + namesHelp + `

With filters, --limit or --all instead, the command only counts the matches
until you add --yes. It commits in batches, so you can interrupt it.`,
		RunE: func(c *cobra.Command, args []string) error {
			if c.Flags().Changed("limit") && limit < 1 {
				return usage("--limit %d must be positive", limit)
			}

			names, err := a.selectedNames(c, args, &f, all || limit > 0)
			if err != nil {
				return err
			}

			ib, err := a.open(c.Context())
			if err != nil {
				return err
			}

			if len(names) == 0 {
				return a.decideMatching(c.Context(), ib, d, &f, limit, a.flags.yes)
			}

			events, err := a.resolveAll(c.Context(), ib, d, f.scope, names)
			if err != nil {
				return err
			}

			return a.decideEvents(c.Context(), ib, d, events)
		},
	}
	f.addTo(c, d.state)
	c.Flags().BoolVar(&all, "all", false, "all "+d.noun+"s")
	c.Flags().Int64Var(&limit, "limit", 0, "only the oldest `N` matches")
	c.Flags().BoolVar(&a.flags.yes, "yes", false, d.verb+" the matches instead of counting them")

	if d.givesUp() {
		a.addReasonFlag(c, eventsReasonHelp)
	}

	return c
}

// selectedNames returns the keys and event ids in the arguments, or none if flags select the events.
func (a *app) selectedNames(c *cobra.Command, args []string, f *filter, all bool) ([]string, error) {
	if err := refuseEmpty(c); err != nil {
		return nil, err
	}

	switch byFlags := all || f.hasSearchFlags(); {
	case len(args) > 0 && !byFlags:
		return a.readNames(args)
	case len(args) == 0 && (byFlags || f.consumer != "" || f.source != ""):
		return nil, nil
	default:
		return nil, usage("select events either by key or id, or with filters or --all")
	}
}

func entriesByKey(ctx context.Context, ib *inbox.Inbox, keys ...inbox.Key) ([]inbox.Entry, error) {
	if len(keys) == 0 {
		return nil, nil
	}

	return collect(ib.Entries(ctx, inbox.Filter{Keys: keys}))
}

func keysOf(entries []inbox.Entry) []inbox.Key {
	return convertAll(entries, func(e inbox.Entry) inbox.Key { return e.Key })
}

func collect(entries iter.Seq2[inbox.Entry, error]) (found []inbox.Entry, err error) {
	for e, err := range entries {
		if err != nil {
			return nil, err
		}

		found = append(found, e)
	}

	return found, nil
}

// resolveAll looks up the named events. It fails if a name has no match, before anything is changed.
func (a *app) resolveAll(
	ctx context.Context, ib *inbox.Inbox, d decision, s scope, names []string,
) ([]inbox.Entry, error) {
	s.unpublished = d.unpublished

	events, missing, err := a.resolve(ctx, ib, s, names)
	if len(missing) > 0 {
		return nil, answerNo("%s, so nothing was %s%s", d.describeMissing(missing), d.done, d.hint)
	}

	return events, err
}

func (d decision) describeMissing(names []string) string {
	text := fmt.Sprintf("no %s has the key or id %q", d.noun, names[0])
	if d.unpublished {
		text += ", nor has an event with unpublished messages"
	}

	if len(names) > 1 {
		text += fmt.Sprintf(" (%d more not found)", len(names)-1)
	}

	return text
}

func (d decision) describeSkipped(n int64) string {
	return fmt.Sprintf("%s could not be %s in the current state%s", plural(n, "event"), d.done, d.hint)
}

// decideEvents applies a decision to named events, and fails if it has no effect on some of them.
func (a *app) decideEvents(ctx context.Context, ib *inbox.Inbox, d decision, events []inbox.Entry) error {
	n, err := a.apply(ctx, ib, d, events)

	switch left := int64(len(events)) - n; {
	case errors.Is(err, inbox.ErrInFlight):
		err = answerNo("%w", err)
	case err != nil:
		return err
	case left > 0:
		err = answerNo("%s", d.describeSkipped(left))
	}

	return errors.Join(a.printDone(d, n), err)
}

// decideMatching applies a decision to the matching events, or to the oldest of them if limit is positive. Unless yes
// is true, it only counts the events, and asks for --yes.
func (a *app) decideMatching(ctx context.Context, ib *inbox.Inbox, d decision, f *filter, limit int64, yes bool) error {
	now := time.Now()
	total, newest, err := count(f.list(ctx, ib, now), limit)
	a.warnOfOtherCase(f)

	switch {
	case err != nil:
		return err
	case total == 0:
		return d.noMatch()
	case !yes && total == limit:
		return answerNo("add --yes to %s the oldest %s", d.verb, plural(total, "matching "+d.noun))
	case !yes && total == 1:
		return answerNo("1 %s matches: add --yes to %s it", d.noun, d.verb)
	case !yes:
		return answerNo("%s match: add --yes to %s them", plural(total, d.noun), d.verb)
	}

	var done int64

	bar := a.progress(d.done, total)
	err = inBatches(f.list(ctx, ib, now), total, newest, func(batch []inbox.Entry) error {
		if limit > 0 { // the operator will want to follow these events
			bar.end()
			a.listOnStderr(batch)
		}

		n, err := a.apply(ctx, ib, d, batch)
		done += n
		bar.at(done)

		return err
	})

	bar.end()

	switch {
	case err != nil:
		fmt.Fprintf(a.err, "%d %s\n", done, d.done)

		return err
	case done == 0: // the events have changed their state since they were counted
		return d.noMatch()
	case done < total:
		fmt.Fprintln(a.err, "warning:", d.describeSkipped(total-done))
	}

	return a.printDone(d, done)
}

// inBatches calls apply for batches of events, up to total events in all. total and newest are the results of [count].
// An event that became a dead letter after newest is skipped: it was not counted, or was requeued and has failed again.
func inBatches(
	events iter.Seq2[inbox.Entry, error], total int64, newest time.Time, apply func(batch []inbox.Entry) error,
) error {
	const batchSize = 200

	var batch []inbox.Entry

	for e, err := range events {
		if err != nil {
			return err
		}

		if e.DeadAt.After(newest) {
			continue
		}

		batch = append(batch, e)

		total--
		if total == 0 {
			break
		}

		if len(batch) == batchSize {
			if err := apply(batch); err != nil {
				return err
			}

			batch = batch[:0]
		}
	}

	return apply(batch)
}

// count returns the number of events, and the latest DeadAt among them. If limit is positive, it stops at that number.
func count(events iter.Seq2[inbox.Entry, error], limit int64) (n int64, newest time.Time, err error) {
	for e, err := range events {
		if err != nil {
			return 0, newest, err
		}

		if e.DeadAt.After(newest) {
			newest = e.DeadAt
		}

		n++
		if n == limit {
			break
		}
	}

	return n, newest, nil
}

func (a *app) printDone(d decision, n int64) error {
	return a.printResult(map[string]int64{d.done: n}, fmt.Sprintf("%d %s", n, d.done))
}
