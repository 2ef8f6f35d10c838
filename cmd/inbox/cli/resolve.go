package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

const namesHelp = `Name events by key or by event id; "-" reads a list, a CSV file or the output of
--json from standard input. If an id is ambiguous, add --consumer or --source.`

// readNames returns the keys and event ids in a command's arguments. An argument may have several lines, and "-" is
// standard input.
func (a *app) readNames(args []string) (names []string, err error) {
	add := func(name string) error {
		if name == "" {
			return errors.New("the key is empty")
		}

		names = append(names, name)

		return nil
	}

	for _, arg := range args {
		if arg != "-" {
			names = append(names, splitNames(arg)...)

			continue
		}

		reader := idReader{findColumn: findKeyColumn, add: add}
		if err := reader.read(a.in); err != nil {
			return nil, usage("standard input: %w", err)
		}
	}

	if len(names) == 0 {
		return nil, usage("the list of keys is empty")
	}

	return names, nil
}

// splitNames splits an argument into lines, and a line that contains only keys into keys. Spaces and commas may be part
// of an id.
func splitNames(arg string) (names []string) {
	for line := range strings.FieldsFuncSeq(trimLineEnd(arg), func(r rune) bool { return r == '\r' || r == '\n' }) {
		words := strings.FieldsFunc(line, func(r rune) bool {
			return unicode.IsSpace(r) || strings.ContainsRune(`,;"'`, r)
		})
		if slices.ContainsFunc(words, func(word string) bool { return uuid.Validate(word) != nil }) {
			words = []string{line}
		}

		names = append(names, words...)
	}

	return names
}

// findKeyColumn prefers a column of keys to a column of event ids.
func findKeyColumn(header []string) (int, error) {
	i, err := findIDColumn(header, "key")
	if i < 0 {
		i, err = findIDColumn(header, "")
	}

	if err != nil {
		return i, errors.New("it is unclear which column names the events: give it the header key")
	}

	return i, nil
}

// scope limits the events that a key or an event id may refer to.
type scope struct {
	states           []inbox.State // nil for all
	unpublished      bool          // also events in other states whose messages wait to be published
	consumer, source string
}

func (s *scope) addTo(c *cobra.Command) {
	c.Flags().StringVar(&s.consumer, "consumer", "", "only events of this consumer")
	c.Flags().StringVar(&s.source, "source", "", "only events from this source")
}

func (s *scope) contains(e inbox.Entry) bool {
	unprocessed := e.State != inbox.StateDead && e.State != inbox.StateProcessed
	inState := s.states == nil || slices.Contains(s.states, e.State) ||
		(unprocessed && slices.Contains(s.states, inbox.StateUnprocessed))

	isUnpublished := s.unpublished && !e.UnpublishedSince.IsZero()
	ofConsumer := s.consumer == "" || e.Event.Consumer == s.consumer
	ofSource := s.source == "" || e.Event.Source == s.source

	return (inState || isUnpublished) && ofConsumer && ofSource
}

// listings returns filters that together cover the scope's states. An event may be in several listings.
func (s *scope) listings() (filters []inbox.Filter) {
	for _, state := range s.states {
		filters = append(filters, inbox.Filter{State: state, Brief: true})
	}

	if s.unpublished {
		filters = append(filters, inbox.Filter{Unpublished: true, Brief: true})
	}

	return filters
}

// resolve returns the distinct events that keys and event ids refer to, and the names without an event in the scope.
// For an ambiguous id it lists the candidates and fails.
func (a *app) resolve(
	ctx context.Context, ib *inbox.Inbox, s scope, names []string,
) (events []inbox.Entry, missing []string, err error) {
	candidates, err := s.findCandidates(ctx, ib, names)
	if err != nil {
		return nil, nil, err
	}

	seen := make(map[inbox.Key]bool)

	for _, name := range names {
		matches := slices.DeleteFunc(slices.Clone(candidates[name]), func(e inbox.Entry) bool { return !s.contains(e) })
		matches = preferGivenCase(matches, name)

		switch {
		case len(matches) == 0:
			missing = append(missing, name)
		case len(matches) > 1:
			return nil, nil, a.refuseAmbiguous(matches)
		case !seen[matches[0].Key]:
			seen[matches[0].Key] = true
			events = append(events, matches[0])
		}
	}

	return events, missing, nil
}

// findCandidates returns the events for each name. Names that no index finds share one pass over the scope's states.
func (s *scope) findCandidates(ctx context.Context, ib *inbox.Inbox, names []string) (map[string][]inbox.Entry, error) {
	candidates := make(map[string][]inbox.Entry)
	unindexed := make(map[string][]string) // names by their printable form, which the table stores

	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		found, err := s.lookUpKey(ctx, ib, name)

		switch {
		case err != nil || len(found) > 0: // no further lookup is needed
		// Look the id up by itself if it contains a time, because an index then finds it. Do the same if the scope has
		// all states, because then there is no listing that is shorter than the table.
		case isTimed(name) || s.states == nil:
			found, err = collect(ib.Entries(ctx, inbox.Filter{EventID: name, Brief: true}))
			found = slices.DeleteFunc(found, func(e inbox.Entry) bool { return !hasID(e, name) })
		default:
			for _, id := range bridge.Spellings(bridge.Printable(name)) {
				unindexed[id] = append(unindexed[id], name)
			}
		}

		if err != nil {
			return nil, err
		}

		candidates[name] = found
	}

	if len(unindexed) == 0 {
		return candidates, nil
	}

	for _, listing := range s.listings() {
		for e, err := range ib.Entries(ctx, listing) {
			if err != nil {
				return nil, err
			}

			for _, name := range unindexed[e.Event.ID] {
				if hasID(e, name) && !slices.Contains(keysOf(candidates[name]), e.Key) {
					candidates[name] = append(candidates[name], e)
				}
			}
		}
	}

	return candidates, nil
}

// lookUpKey finds the event whose key is name, or is computed from name and the scope's consumer and source.
func (s *scope) lookUpKey(ctx context.Context, ib *inbox.Inbox, name string) ([]inbox.Entry, error) {
	var keys []inbox.Key
	if key, ok := parseKey(name); ok {
		keys = append(keys, key)
	}

	if s.consumer != "" && s.source != "" {
		keys = append(keys, inbox.KeyOf(inbox.Event{Consumer: s.consumer, Source: s.source, ID: name}))
	}

	if keys == nil {
		return nil, nil
	}

	return collect(ib.Entries(ctx, inbox.Filter{Keys: keys, WithoutPayloads: true}))
}

// hasID reports whether an entry that was read with Filter.Brief has this id. Such an entry has only the printable form
// of its id, which long ids can share, so the keys are compared too.
func hasID(e inbox.Entry, id string) bool {
	named := e.Event
	named.ID = id

	return slices.Contains(bridge.Spellings(id), e.Event.ID) || inbox.KeyOf(named) == e.Key
}

// preferGivenCase prefers exact matches of id. It drops an event whose UUID differs in case if an event of the same
// consumer and source matches exactly.
func preferGivenCase(events []inbox.Entry, id string) []inbox.Entry {
	return slices.DeleteFunc(slices.Clone(events), func(e inbox.Entry) bool {
		return e.Event.ID != id && slices.ContainsFunc(events, func(other inbox.Entry) bool {
			return other.Event.ID == id && other.Event.Consumer == e.Event.Consumer &&
				other.Event.Source == e.Event.Source
		})
	})
}

// listOnStderr identifies events without changing the output that scripts read.
func (a *app) listOnStderr(events []inbox.Entry) {
	for _, e := range events {
		fmt.Fprintf(a.err, "%s  %s: event %q, consumer %q, source %q\n",
			e.Key, describeState(e), e.Event.ID, e.Event.Consumer, e.Event.Source)
	}
}

// refuseAmbiguous lists the events that share an id, and returns the error for them.
func (a *app) refuseAmbiguous(candidates []inbox.Entry) error {
	a.listOnStderr(candidates)

	return usage("the id %q is ambiguous: use the keys above, or add --consumer or --source", candidates[0].Event.ID)
}
