package batch

import (
	"context"
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/claims"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A batch does not call the claimers of its members, but claims all events with one or two statements. It leaves an
// event that needs more than that unclaimed, and the event then runs alone.

// findOccupancy finds out which of the members' ordering keys are occupied, which means that a stored message of the
// key must be handled first. It is called before the transaction begins.
func (r *batch) findOccupancy(ctx context.Context) (err error) {
	var keys []store.OrderingKey

	for _, m := range r.Members {
		if key := orderingKeyOf(m); key != 0 {
			keys = append(keys, key)
		}
	}

	if len(keys) > 0 {
		const alone = false // the claim has several events

		var noShardKey store.ShardKey

		r.occupancy, err = claims.FindOccupancy(ctx, r.batches.p.DB, keys, noShardKey, alone)
	}

	return err
}

// claim sets the outcome of each member to Claimed, Duplicate or Occupied, or leaves it Unclaimed.
func (r *batch) claim(ctx context.Context) error {
	byKey := slices.Clone(r.Members) // every batch claims in this order, so batches cannot deadlock here
	slices.SortFunc(byKey, func(a, b *process.Member) int { return a.Call.Event.Key.Compare(b.Call.Event.Key) })

	fresh, err := r.claimNew(ctx, byKey)
	if err != nil {
		return err
	}

	var others []identity.Key // the unclaimed events from the broker, which may be duplicates

	for _, m := range byKey {
		if fresh[m.Call.Event.Key] {
			m.Outcome = attempt.Claimed
		} else if _, leased := m.Call.Claimer.(claims.Leased); !leased {
			others = append(others, m.Call.Event.Key)
		}
	}

	if len(others) == 0 {
		return nil
	}

	duplicates, err := r.batches.p.DB.Ledger.Duplicates(ctx, r.Store, others)
	if err != nil {
		return err
	}

	for _, m := range byKey {
		if record, ok := duplicates[m.Call.Event.Key]; ok {
			m.Record = record
			m.Outcome = attempt.Duplicate
		}
	}

	markOccupied(byKey)

	return nil
}

// claimNew inserts the records of new events, and claims stored messages under their leases. It returns the claimed
// keys.
func (r *batch) claimNew(ctx context.Context, members []*process.Member) (fresh store.Keys, err error) {
	var (
		ledger = r.batches.p.DB.Ledger
		events []store.Event
		tokens []store.Token
	)

	for _, m := range members {
		if leased, ok := m.Call.Claimer.(claims.Leased); ok {
			tokens = append(tokens, leased.Token)
		} else if event, ok := r.occupancy.Claimable(m.Call.Event, orderingKeyOf(m)); ok {
			events = append(events, event)
		}
	}

	if len(tokens) > 0 {
		fresh, err = ledger.ClaimLeased(ctx, r.Store, tokens)
	}

	if err != nil || len(events) == 0 {
		return fresh, err
	}

	inserted, err := ledger.ClaimBatch(ctx, r.Store, events)
	if err == nil {
		maps.Copy(inserted, fresh)
	}

	return inserted, err
}

// markOccupied decides about the members with an ordering key that are neither claimed nor duplicates. It marks them as
// occupied, so that the subscriber stores them and the batch can continue. If the batch has claimed another event of
// the same key, the key cannot be occupied, and the member stays unclaimed.
func markOccupied(members []*process.Member) {
	for _, m := range members {
		key := orderingKeyOf(m)
		if m.Outcome != attempt.Unclaimed || key == 0 {
			continue
		}

		isFree := slices.ContainsFunc(members, func(other *process.Member) bool {
			return other.Outcome == attempt.Claimed && orderingKeyOf(other) == key
		})
		if !isFree {
			m.Outcome = attempt.Occupied
		}
	}
}

// orderingKeyOf returns the key that must not be occupied when a member is claimed, or 0.
func orderingKeyOf(m *process.Member) store.OrderingKey {
	if claimer, ok := m.Call.Claimer.(*claims.UnlessOccupied); ok {
		return claimer.Key
	}

	return 0
}
