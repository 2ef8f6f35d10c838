package claims

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/store"
)

// UnlessOccupied claims the event of a message that comes straight from the broker, unless its ordering key is
// occupied. A key is occupied if it has a stored message, which later messages must not overtake. The outcome is then
// Occupied, and the subscriber stores this message too. See [store.OccupiedKeys].
//
// On most databases the claim's INSERT tests the key, and inserts nothing if the key is occupied. Where the INSERT
// cannot do that, Prepare reads the occupied keys before the transaction. [Occupancy] hides the difference.
type UnlessOccupied struct {
	Key store.OrderingKey

	attempt   *attempt.Attempt
	occupancy Occupancy
}

// Prepare implements [process.Claimer].
func (u *UnlessOccupied) Prepare(ctx context.Context) (err error) {
	event := &u.attempt.Event
	alone := event.Former == nil // otherwise WithFormer claims the former identity first, in the same transaction
	u.occupancy, err = FindOccupancy(ctx, u.attempt.DB, []store.OrderingKey{u.Key}, event.ShardKey, alone)

	return err
}

// Claim implements [process.Claimer].
func (u *UnlessOccupied) Claim(ctx context.Context, m *process.Member) (attempt.Outcome, error) {
	if event, ok := u.occupancy.Claimable(m.Call.Event, u.Key); ok {
		inserted, err := m.InsertRecord(ctx, event)
		if err != nil || inserted {
			return attempt.Claimed, err
		}
	}

	outcome, err := m.LookUp(ctx, m.Call.Event.Key)
	if err != nil || outcome == attempt.Duplicate {
		return outcome, err
	}

	// The event is not processed, so its key is occupied, or the event itself is stored already. The subscriber finds
	// out which when it stores the message.
	return attempt.Occupied, nil
}

// Occupancy tells a transaction which ordering keys are occupied.
type Occupancy struct {
	inClaim bool               // the claim's statement tests the keys
	found   store.OccupiedKeys // otherwise, the keys were read before the transaction
}

// FindOccupancy is called before a transaction that claims events with the given ordering keys. alone says that the
// transaction's first statement claims a single event. FindOccupancy sends nothing to a database whose claim can test
// the keys.
func FindOccupancy(
	ctx context.Context, db *store.DB, keys []store.OrderingKey, shardKey store.ShardKey, alone bool,
) (h Occupancy, err error) {
	h.found, h.inClaim, err = db.PrepareClaim(ctx, keys, shardKey, alone)

	return h, err
}

// Claimable returns the event as the ledger must claim it, or false if its ordering key is known to be occupied.
func (h Occupancy) Claimable(event store.Event, key store.OrderingKey) (store.Event, bool) {
	if h.inClaim {
		event.UnlessOccupied = key
	}

	return event, !h.found[key]
}
