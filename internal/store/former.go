package store

import (
	"context"
	"slices"
)

// claimFormerIdentities records the former identities of arrivals as processed, so that processes which still use them skip
// the events. An arrival that was on record only under its former identity continues under that identity, as a duplicate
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

		adopts, err := q.isOnlyFormerOnRecord(ctx, tx, a.Event, fresh)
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

// isOnlyFormerOnRecord takes the event's former key out of fresh, so that the key is new for one event only.
func (q *Queue) isOnlyFormerOnRecord(ctx context.Context, tx *Tx, e Event, fresh Keys) (bool, error) {
	if e.Former == nil {
		return false, nil
	}

	if fresh[e.Former.Key] {
		delete(fresh, e.Former.Key)

		return false, nil
	}

	current, err := q.db.Ledger.Record(ctx, tx, e.Key, false)

	return !current.Known, err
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
