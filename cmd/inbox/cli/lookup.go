package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// lookUpNames returns the distinct events that the names refer to, and the names without an event in the scope. A name
// is a key or an event id. For an ambiguous id, lookUpNames lists the candidates and fails. The entries have no
// payloads.
func (a *app) lookUpNames(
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

// findCandidates returns the events that each name may refer to, which may include events outside the scope. The table
// is indexed by key, not by event id, so each name takes the first of three ways that applies:
//
//  1. The name is a key, or gives a key together with --consumer and --source. If that key is on record, its event is
//     the candidate.
//  2. The name is an id that contains a time. The name then gets its own query, which uses an index.
//  3. All remaining names share one pass over the events in the scope's states, see addFromListings.
func (s *scope) findCandidates(ctx context.Context, ib *inbox.Inbox, names []string) (map[string][]inbox.Entry, error) {
	candidates := make(map[string][]inbox.Entry)
	unindexed := make(map[string][]string) // names by their printable form, which the table stores

	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		found, err := s.lookUpKey(ctx, ib, name)

		switch {
		case err != nil || len(found) > 0: // no further lookup is needed
		case isTimed(name):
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

	if err := s.addFromListings(ctx, ib, unindexed, candidates); err != nil {
		return nil, err
	}

	return candidates, nil
}

// addFromListings reads the scope's listings, and adds an event to the candidates of each name that is its id.
// unindexed maps an id as the table may store it to the names that the user has given for it.
func (s *scope) addFromListings(
	ctx context.Context, ib *inbox.Inbox, unindexed map[string][]string, candidates map[string][]inbox.Entry,
) error {
	names := slices.Concat(slices.Collect(maps.Values(unindexed))...)

	listings, err := s.listings(ctx, ib, names)
	if err != nil {
		return err
	}

	for _, listing := range listings {
		for e, err := range ib.Entries(ctx, listing) {
			if err != nil {
				return err
			}

			for _, name := range unindexed[e.Event.ID] {
				if hasID(e, name) && !slices.Contains(keysOf(candidates[name]), e.Key) {
					candidates[name] = append(candidates[name], e)
				}
			}
		}
	}

	return nil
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

func parseKey(text string) (inbox.Key, bool) {
	id, err := uuid.Parse(text)

	return inbox.Key(id), err == nil
}

// isTimed reports whether an event's id contains its time, as a UUIDv7 or a ULID does.
func isTimed(id string) bool { return !inbox.KeyOf(inbox.Event{ID: id}).Time().IsZero() }

func hasID(e inbox.Entry, id string) bool { return bridge.HasID(bridge.Event(e.Event), e.Key, id) }

// preferGivenCase drops an event whose UUID differs from id in case, if an event of the same consumer and source
// matches id exactly.
func preferGivenCase(events []inbox.Entry, id string) []inbox.Entry {
	return slices.DeleteFunc(slices.Clone(events), func(e inbox.Entry) bool {
		return e.Event.ID != id && slices.ContainsFunc(events, func(other inbox.Entry) bool {
			return other.Event.ID == id && other.Event.Consumer == e.Event.Consumer &&
				other.Event.Source == e.Event.Source
		})
	})
}

// refuseAmbiguous lists the events that share an id, and returns the error for them.
func (a *app) refuseAmbiguous(candidates []inbox.Entry) error {
	a.listOnStderr(candidates)

	return usage("the id %q is ambiguous: use the keys above, or add --consumer or --source", candidates[0].Event.ID)
}

// listOnStderr prints a line for each event. It uses stderr, so that the output that scripts read stays the same.
func (a *app) listOnStderr(events []inbox.Entry) {
	for _, e := range events {
		fmt.Fprintf(a.err, "%s  %s: event %q, consumer %q, source %q\n",
			e.Key, describeState(e), e.Event.ID, e.Event.Consumer, e.Event.Source)
	}
}
