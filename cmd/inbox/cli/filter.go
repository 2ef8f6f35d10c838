package cli

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

// filter selects stored messages by flags.
type filter struct {
	scope

	errorText, payload   string
	olderThan, newerThan time.Duration
	blocking, ignoreCase bool

	otherCase int64 // counts the events that the last listing skipped, but --ignore-case would match
}

// addTo adds the flags that apply to a state.
func (f *filter) addTo(c *cobra.Command, state inbox.State) {
	f.states = []inbox.State{state}
	f.scope.addTo(c)
	c.Flags().StringVar(&f.errorText, "error", "", "only events whose last error contains this `text`")
	c.Flags().BoolVar(&f.ignoreCase, "ignore-case", false, "match --error in any case, as the console does")
	c.Flags().StringVar(&f.payload, "payload", "", "only events whose payload contains exactly this `text`")

	if state != inbox.StateDead {
		return
	}

	c.Flags().BoolVar(&f.blocking, "blocking", false, "only dead letters that block an ordering key")
	c.Flags().Var((*durationFlag)(&f.olderThan), "older-than", "only events that have been dead for longer than this")
	c.Flags().Var((*durationFlag)(&f.newerThan), "newer-than", "only events that have been dead for less than this")
}

// refuseEmpty refuses flags that were given without a value, for example from a variable that is not set. An empty
// filter would match everything. It also refuses --ignore-case without --error.
func refuseEmpty(c *cobra.Command) error {
	names := []string{
		"consumer", "source", "error", "payload", "older-than", "newer-than", "replace", "file", "revision",
	}
	for _, name := range names {
		if flag := c.Flags().Lookup(name); flag != nil && flag.Changed && flag.Value.String() == "" {
			return usage("--%s is empty", name)
		}
	}

	if c.Flags().Changed("ignore-case") && !c.Flags().Changed("error") {
		return usage("--ignore-case applies only to --error")
	}

	return nil
}

// checkListFlags is the PreRunE of the commands that list filtered events up to --limit.
func checkListFlags(c *cobra.Command, _ []string) error {
	if limit, _ := c.Flags().GetInt("limit"); limit < 0 {
		return usage("--limit %d must not be negative", limit)
	}

	return refuseEmpty(c)
}

// hasSearchFlags reports whether a flag other than --consumer and --source was given. Those two may also qualify an
// event id.
func (f *filter) hasSearchFlags() bool {
	return f.errorText != "" || f.payload != "" || f.olderThan > 0 || f.newerThan > 0 || f.blocking
}

// matchesInAnyCase reports whether an event passes the flags, with --error compared in any case. It does not check
// --payload, which candidates has already applied.
func (f *filter) matchesInAnyCase(e inbox.Entry, now time.Time) bool {
	switch {
	case !f.contains(e):
		return false
	case f.blocking && !e.Blocking:
		return false
	case f.errorText != "" && !strings.Contains(strings.ToLower(e.LastError), strings.ToLower(f.errorText)):
		return false
	}

	deadFor := now.Sub(e.DeadAt)

	return (f.olderThan == 0 || deadFor > f.olderThan) && (f.newerThan == 0 || deadFor < f.newerThan)
}

// list iterates over the events that match at the time now, oldest first and without their messages. It narrows the
// result of candidates in two steps: first with --error in any case, and then with its exact case. f.otherCase counts
// the events that only the second step has removed.
func (f *filter) list(ctx context.Context, ib *inbox.Inbox, now time.Time) iter.Seq2[inbox.Entry, error] {
	return func(yield func(inbox.Entry, error) bool) {
		f.otherCase = 0

		for e, err := range f.candidates(ctx, ib) {
			if err == nil && !f.matchesInAnyCase(e, now) {
				continue
			}

			if err == nil && !f.ignoreCase && !strings.Contains(e.LastError, f.errorText) {
				f.otherCase++

				continue
			}

			if !yield(e, err) {
				return
			}
		}
	}
}

// candidates iterates over the events that may match, oldest first. They have the one state that addTo has put into
// f.states. The inbox returns the results for --payload and --blocking in another order, so candidates reads these
// results to their end, and then reorders them.
func (f *filter) candidates(ctx context.Context, ib *inbox.Inbox) iter.Seq2[inbox.Entry, error] {
	var (
		listing = ib.Entries(ctx, inbox.Filter{State: f.states[0], Blocking: f.blocking, Brief: true})
		found   []inbox.Entry
		err     error
	)

	switch {
	case f.payload != "":
		q := inbox.MessageQuery{State: f.states[0], Consumer: f.consumer, Payload: f.payload}
		err = searchAll(ctx, ib, q, func(m inbox.Match) { found = append(found, m.Entry) })
		slices.Reverse(found)
	case f.blocking:
		found, err = collect(listing)
		slices.SortStableFunc(found, func(a, b inbox.Entry) int { return a.DeadAt.Compare(b.DeadAt) })
	default:
		return listing
	}

	return func(yield func(inbox.Entry, error) bool) {
		if err != nil {
			yield(inbox.Entry{}, err)

			return
		}

		for _, e := range found {
			if !yield(e, nil) {
				return
			}
		}
	}
}

// warnOfOtherCase reports skipped events that the console's search would find. --error is case-sensitive by default,
// because scripts delete what it selects.
func (a *app) warnOfOtherCase(f *filter) {
	if f.otherCase > 0 {
		fmt.Fprintf(a.err, "warning: skipped %s whose error matches in another case: add --ignore-case\n",
			plural(f.otherCase, "event"))
	}
}
