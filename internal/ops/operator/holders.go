package operator

import (
	"context"
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// ErasedIDs has the consumers in which each id is erased.
type ErasedIDs map[string][]string

// Add adds an event's id and, for an id of a letter's form, also the id with which it has collided.
func (erased ErasedIDs) Add(consumer, id string) {
	if id != "" { // an unrecorded event that was named by its key has none
		erased[id] = append(erased[id], identity.Printable(consumer))
	}

	if collided, mayBeLetter := CutLetterID(id); mayBeLetter {
		erased[collided] = append(erased[collided], identity.Printable(consumer))
	}
}

// IDs returns the ids in ascending order.
func (erased ErasedIDs) IDs() []string { return slices.Sorted(maps.Keys(erased)) }

// KnownLetters has the result of [Operator.FindLetters] for each name that has been searched for. A search is most of an
// erasure's cost beside a backlog, so a tool that needs the letters before and after an erasure searches only once.
type KnownLetters map[string][]identity.Key

// AddLetters searches for the letters of the names that known lacks.
func (o *Operator) AddLetters(ctx context.Context, known KnownLetters, names []string) error {
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, isKnown := known[name]

		return isKnown
	})
	if len(names) == 0 {
		return nil
	}

	found, err := o.FindLetters(ctx, names)
	if err != nil {
		return err
	}

	for _, name := range names {
		known[name] = found[name]
	}

	return nil
}

// Holder is another consumer's event or collision letter with an erased id.
type Holder struct{ Key, Consumer, Source, EventID string }

// FindHolders returns the events and collision letters that have the erased ids, belong to other consumers, and are not
// erased. If the slower search for letters fails, it returns the events with the error.
func (o *Operator) FindHolders(ctx context.Context, erased ErasedIDs, letters KnownLetters) ([]Holder, error) {
	events, err := o.FindIDs(ctx, erased.IDs())
	if err != nil {
		return nil, err
	}

	holders, err := o.addHolders(ctx, nil, erased, events)
	if err != nil {
		return nil, err
	}

	if err := o.AddLetters(ctx, letters, erased.IDs()); err != nil {
		return holders, err
	}

	return o.addHolders(ctx, holders, erased, letters)
}

// addHolders appends the holders among the keys of each erased id, unless holders has them.
func (o *Operator) addHolders(
	ctx context.Context, holders []Holder, erased ErasedIDs, keysByID map[string][]identity.Key,
) ([]Holder, error) {
	var keys []identity.Key

	erasedIn := make(map[identity.Key][]string) // the consumers in which a key's id was erased

	for _, id := range erased.IDs() {
		for _, key := range keysByID[id] {
			keys = append(keys, key)
			erasedIn[key] = erased[id]
		}
	}

	isListed := make(map[Holder]bool)
	for _, h := range holders {
		isListed[h] = true
	}

	entries, err := o.Summarize(ctx, keys)

	for _, e := range entries {
		h := Holder{Key: e.Key.String(), Consumer: e.Event.Consumer, Source: e.Event.Source, EventID: e.Event.ID}
		isOther := !slices.Contains(erasedIn[e.Key], identity.Printable(h.Consumer))

		if isOther && e.Erasure == nil && !isListed[h] {
			isListed[h] = true
			holders = append(holders, h)
		}
	}

	return holders, err
}
