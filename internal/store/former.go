package store

import (
	"context"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// The record under a former identity has one of two meanings:
//
//   - An old process has written it. It has handled or stored the event, so the event is a duplicate.
//   - A new process has written it, with a link of the relation [CurrentIdentity]. Such a placeholder makes old processes skip the
//     event, and means nothing to new processes: several events may have the same former identity.

// MarkFormer makes the record of an event's former identity, which the transaction has claimed, a placeholder.
func (tx *Tx) MarkFormer(ctx context.Context, e Event) error {
	return tx.KeepLink(ctx, e.Former.Key, Link{e.Key, CurrentIdentity})
}

// PlaceholderOf reports whether a record is a placeholder, and returns the key of the event that has written it.
func (tx *Tx) PlaceholderOf(ctx context.Context, former identity.Key) (current identity.Key, ok bool, err error) {
	links, err := tx.ReadLinks(ctx, former)
	for _, l := range links {
		if l.Relation == CurrentIdentity {
			return l.To, true, err
		}
	}

	return current, false, err
}

// claimFormerIdentities records the former identities of arrivals as processed, so that processes which still use them skip
// the events. An arrival that only an old process has recorded continues under its former identity, as a duplicate
// whose outputs may have to be published. It returns the arrivals in their order, and their events ordered by key, in
// which order concurrent stores never deadlock.
func (q *Queue) claimFormerIdentities(ctx context.Context, tx *Tx, arrivals []Arrival) (resolved []Arrival, events []Event, err error) {
	var formers []Event

	for _, a := range arrivals {
		if a.Former != nil {
			formers = append(formers, *a.Former)
		}
	}

	fresh, err := tx.MarkProcessed(ctx, formers)
	if err != nil {
		return nil, nil, err
	}

	if resolved = arrivals; len(formers) > 0 {
		resolved = slices.Clone(arrivals) // the transaction may be repeated
	}

	events = make([]Event, 0, len(arrivals))

	for i := range resolved {
		a := &resolved[i]

		adopts, err := q.resolveFormer(ctx, tx, a.Event, fresh)
		if err != nil {
			return nil, nil, err
		}

		if adopts {
			if slices.ContainsFunc(resolved, func(other Arrival) bool { return other.Key == a.Former.Key }) {
				continue // a duplicate of that arrival
			}

			a.Event, a.Lease = *a.Former, false // the caller would hold the lease under the current key
		}

		events = append(events, a.Event)
	}

	slices.SortFunc(events, compareKeys)

	return resolved, events, nil
}

// resolveFormer marks a fresh former record, or else reports whether only an old process has recorded the event. It takes the
// former key out of fresh, so that the placeholder names the first of several events.
func (q *Queue) resolveFormer(ctx context.Context, tx *Tx, e Event, fresh Keys) (adopts bool, err error) {
	if e.Former == nil {
		return false, nil
	}

	if fresh[e.Former.Key] {
		delete(fresh, e.Former.Key)

		return false, tx.MarkFormer(ctx, e)
	}

	if current, err := q.db.Ledger.Record(ctx, tx, e.Key, false); err != nil || current.Known {
		return false, err
	}

	_, isPlaceholder, err := tx.PlaceholderOf(ctx, e.Former.Key)

	return !isPlaceholder, err
}

// MarkProcessed claims events, which may repeat and be in any order, in one of the inbox's own transactions.
func (tx *Tx) MarkProcessed(ctx context.Context, events []Event) (Keys, error) {
	if len(events) == 0 {
		return Keys{}, nil
	}

	events = slices.SortedFunc(slices.Values(events), compareKeys)
	events = slices.CompactFunc(events, func(a, b Event) bool { return a.Key == b.Key })
	tx.Batch = true

	return tx.db.Ledger.Claim(ctx, tx, events)
}

func compareKeys(a, b Event) int { return a.Key.Compare(b.Key) }
