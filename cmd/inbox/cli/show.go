package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

func (a *app) show() *cobra.Command {
	var (
		flags              eventFlags
		scan, payload, raw bool
	)

	c := &cobra.Command{
		Use:   "show EVENT-ID|KEY",
		Short: "Show what happened to an event",
		Long: `Show what happened to an event: its state, and its history of failed attempts
and operator actions.

Keys, ids that contain a time (UUIDv7, ULID), and ids with --consumer and
--source are found by an index. For other ids the table is searched for up to
three seconds, or completely with --scan. The same limit applies to the search
for an id's collision letters and refused-event letters, which follow its
events.`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if raw && (a.flags.json || isTerminal(a.out)) {
				return usage("--raw writes unescaped bytes: redirect the output, and omit --json")
			}

			ev, err := flags.event(args[0])
			if err != nil {
				return err
			}

			ib, err := a.open(c.Context())
			if err != nil {
				return err
			}

			entries, letters, err := a.findWithLetters(c.Context(), ib, ev, scan)

			// Spaces may belong to an id, so they are removed only if the id as given is not on record.
			trimmed := trimPasted(ev.ID)
			if err == nil && len(entries)+len(letters) == 0 && trimmed != ev.ID && trimmed != "" {
				ev.ID = trimmed
				entries, letters, err = a.findWithLetters(c.Context(), ib, ev, scan)
			}

			timedOut := errors.As(err, new(negativeAnswer)) // the only negative answer that find gives
			if err != nil && !timedOut {
				return err
			}

			// The heartbeats may know of attempts that have left no record. If the search has ended without a match,
			// their reports become part of the negative answer. After a match or a timeout, they are printed as notes.
			reports := describeUnrecorded(c.Context(), ib, ev, entries)
			reports = append(reports, describePoisoning(c.Context(), ib, ev, entries)...)

			// --raw writes one payload, which is the event's if the event is on record.
			if !raw || len(entries) == 0 {
				entries = append(entries, letters...)
			}

			if !timedOut && len(entries) == 0 {
				return answerNo("%s", notFound(args[0], flags, scan, reports))
			}

			for _, report := range reports {
				fmt.Fprintln(a.err, "note:", bridge.Escape(report))
			}

			if timedOut {
				return err
			}

			if raw {
				return a.printRaw(entries)
			}

			return a.printEntries(entries, payload)
		},
	}
	flags.addTo(c)
	c.Flags().BoolVar(&scan, "scan", false, "search the whole table for the id")
	c.Flags().BoolVar(&payload, "payload", false, "also show the message's metadata and payload")
	c.Flags().BoolVar(&raw, "raw", false, "write only the payload's exact bytes, to a file or pipe")

	return c
}

// scanTimeout limits table scans that the user has not asked for.
const scanTimeout = 3 * time.Second

// maxShown limits the events that an id finds, and also their letters.
const maxShown = 100

// findWithLetters returns the results of find and of lettersToShow.
func (a *app) findWithLetters(
	ctx context.Context, ib *inbox.Inbox, ev inbox.Event, scan bool,
) (entries, letters []inbox.Entry, err error) {
	entries, err = find(ctx, ib, ev, scan)
	if err != nil {
		return nil, nil, err
	}

	letters, err = a.lettersToShow(ctx, ib, ev, entries, scan)

	return entries, letters, err
}

// find returns the entries for an event, whose id may also be a key. It first looks up the keys that it can derive. If
// that finds nothing and the consumer or the source is missing, it searches the table for the id, up to scanTimeout.
// With scan, it ignores the consumer and the source, and searches without a time limit.
func find(ctx context.Context, ib *inbox.Inbox, ev inbox.Event, scan bool) ([]inbox.Entry, error) {
	var keys []inbox.Key
	if key, ok := parseKey(trimPasted(ev.ID)); ok {
		keys = append(keys, key)
	}

	if ev.Consumer != "" && !scan {
		keys = append(keys, inbox.KeyOf(ev))
	}

	entries, err := entriesByKey(ctx, ib, keys...)
	if err == nil && len(entries) == 0 && ev.Consumer != "" && !scan {
		entries, err = entriesByKey(ctx, ib, keysInOtherCase(ev)...)
	}

	isFullyNamed := ev.Consumer != "" && ev.Source != ""
	if err != nil || len(entries) > 0 || (isFullyNamed && !scan) {
		return entries, err
	}

	return searchTable(ctx, ib, ev, scan)
}

// searchTable returns up to maxShown entries with the event's id. Without scan, it keeps to the consumer and the source that
// ev has, and gives a negative answer after scanTimeout.
func searchTable(ctx context.Context, ib *inbox.Inbox, ev inbox.Event, scan bool) ([]inbox.Entry, error) {
	search := ctx
	within := scope{}

	if !scan {
		// Wait for a locked table first, so that the time limit does not turn the lock into a negative answer.
		if _, err := entriesByKey(ctx, ib, inbox.KeyOf(ev)); err != nil {
			return nil, err
		}

		var cancel context.CancelFunc

		search, cancel = context.WithTimeout(ctx, scanTimeout)
		defer cancel()

		within = scope{consumer: ev.Consumer, source: ev.Source}
	}

	entries, err := collect(ib.Entries(search, inbox.Filter{EventID: ev.ID, Brief: true}))

	switch {
	case err != nil && errors.Is(search.Err(), context.DeadlineExceeded):
		return nil, answerNo(
			"%q was not found within %s: add --consumer and --source, or --scan to read the whole table",
			ev.ID, scanTimeout)
	case err != nil:
		return nil, err
	}

	entries = slices.DeleteFunc(entries, func(e inbox.Entry) bool { return !within.contains(e) })
	entries = entries[:min(len(entries), maxShown)]

	return entriesByKey(ctx, ib, keysOf(entries)...) // only a lookup by key returns the details
}

// lettersToShow returns up to maxShown stored letters of an event, which need not be on record. It returns
// none if ev's id is the key of one of the found entries. Without scan, it keeps to the consumer and the source that ev
// has, and ends with a note after scanTimeout.
func (a *app) lettersToShow(
	ctx context.Context, ib *inbox.Inbox, ev inbox.Event, found []inbox.Entry, scan bool,
) ([]inbox.Entry, error) {
	if key, ok := parseKey(trimPasted(ev.ID)); ok && slices.Contains(keysOf(found), key) {
		return nil, nil
	}

	search := ctx
	within := scope{}

	if !scan {
		var cancel context.CancelFunc

		search, cancel = context.WithTimeout(ctx, scanTimeout)
		defer cancel()

		within = scope{consumer: ev.Consumer, source: ev.Source}
	}

	keys, err := bridge.FindLetters[inbox.Key](search, ib, ev.ID)
	if err != nil && errors.Is(search.Err(), context.DeadlineExceeded) {
		fmt.Fprintf(a.err, "note: the search for letters did not end within %s: add --scan\n", scanTimeout)

		return nil, nil
	}

	if err != nil || len(keys) == 0 {
		return nil, err
	}

	letters, err := collect(ib.Entries(ctx, inbox.Filter{Keys: keys[ev.ID], WithoutPayloads: true}))
	if err != nil {
		return nil, err
	}

	letters = slices.DeleteFunc(letters, func(e inbox.Entry) bool { return !within.contains(e) })

	if len(letters) > maxShown {
		fmt.Fprintf(a.err, "note: only %d of %d letters are shown\n", maxShown, len(letters))
		letters = letters[:maxShown]
	}

	return entriesByKey(ctx, ib, keysOf(letters)...)
}

// keysInOtherCase returns the keys that the event would have with its UUID in lower or upper case, except for the given
// spelling. It returns nil if the id is not a UUID.
func keysInOtherCase(ev inbox.Event) (keys []inbox.Key) {
	for _, id := range bridge.Spellings(ev.ID)[1:] {
		ev.ID = id
		keys = append(keys, inbox.KeyOf(ev))
	}

	return keys
}

// describeUnrecorded returns what the processes' heartbeats report about an event, such as a running or failed attempt.
// It leaves out the consumers that have one of the entries.
func describeUnrecorded(
	ctx context.Context, ib *inbox.Inbox, ev inbox.Event, entries []inbox.Entry,
) (reports []string) {
	processes, _ := ib.Processes(ctx) // a role that cannot read heartbeats may still look up events

	for _, p := range processes {
		sentences := p.DescribeEvent(ev)
		for _, e := range entries {
			delete(sentences, e.Event.Consumer)
		}

		reports = append(reports, slices.Sorted(maps.Values(sentences))...)
	}

	return reports
}

// describePoisoning returns a sentence for each unrecorded event with results of Once, and for each dead letter with a
// poison copy. It ignores errors, because the sentences only add to an answer.
func describePoisoning(ctx context.Context, ib *inbox.Inbox, ev inbox.Event, entries []inbox.Entry) []string {
	unrecorded, _ := searchUnrecorded(ctx, ib, scope{consumer: ev.Consumer, source: ev.Source}, entries).Find(ctx, ev.ID)
	withResults := slices.DeleteFunc(unrecorded, func(e bridge.Unrecorded) bool { return !e.HasResults })
	sentences := convertAll(withResults, describeResults)

	dead := slices.DeleteFunc(slices.Clone(entries), func(e inbox.Entry) bool { return e.State != inbox.StateDead })
	copied, _ := bridge.FindCopied(ctx, ib, keysOf(dead)...)

	for _, key := range copied {
		sentences = append(sentences,
			fmt.Sprintf("a poison copy of %s has gone out or waits to be published; a requeue does not undo that", key))
	}

	return sentences
}

// notFound explains why an event is not on record. reports is what describeUnrecorded has found; without reports, the
// text lists the possible causes. It suggests --scan if --consumer or --source may have hidden the event.
func notFound(id string, flags eventFlags, scan bool, reports []string) string {
	const causes = "it has not arrived, is being handled, has failed and is in the broker or a poison queue, " +
		"was skipped, or was deleted after the retention period"

	if len(reports) > 0 || scan || (flags.consumer == "" && flags.source == "") {
		return fmt.Sprintf("%q is not on record: %s", id, cmp.Or(strings.Join(reports, "; "), causes))
	}

	return fmt.Sprintf("event %q of consumer %q and source %q is not on record: %s; "+
		"inbox show --scan searches all consumers and sources",
		id, flags.consumer, flags.source, causes)
}
