package claims

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/store"
)

// UnlessHeld claims the event of a message that comes straight from the broker, unless its ordering key is held. A key
// is held if it has a stored message, which later messages must not overtake. The outcome is then Held, and the
// subscriber stores this message too. See [store.HeldKeys].
//
// On most databases the claim's INSERT tests the key, and inserts nothing if the key is held. Where the INSERT cannot
// do that, Prepare reads the held keys before the transaction. [Holds] hides the difference.
type UnlessHeld struct {
	Key store.OrderingKey

	attempt *attempt.Attempt
	holds   Holds
}

// Prepare implements [process.Claimer].
func (u *UnlessHeld) Prepare(ctx context.Context) (err error) {
	event := &u.attempt.Event
	alone := event.Former == nil // otherwise WithFormer claims the former identity first, in the same transaction
	u.holds, err = FindHolds(ctx, u.attempt.DB, []store.OrderingKey{u.Key}, event.ShardKey, alone)

	return err
}

// Claim implements [process.Claimer].
func (u *UnlessHeld) Claim(ctx context.Context, m *process.Member) (attempt.Outcome, error) {
	if event, ok := u.holds.Claimable(m.Call.Event, u.Key); ok {
		inserted, err := m.InsertRecord(ctx, event)
		if err != nil || inserted {
			return attempt.Claimed, err
		}
	}

	outcome, err := m.LookUp(ctx, m.Call.Event.Key)
	if err != nil || outcome == attempt.Duplicate {
		return outcome, err
	}

	// The event is not processed, so its key is held, or the event itself is stored already. The subscriber finds out
	// which when it stores the message.
	return attempt.Held, nil
}

// Holds tells a transaction which ordering keys are held.
type Holds struct {
	inClaim bool           // the claim's statement tests the keys
	found   store.HeldKeys // otherwise, the keys were read before the transaction
}

// FindHolds is called before a transaction that claims events with the given ordering keys. alone says that the
// transaction's first statement claims a single event. FindHolds sends nothing to a database whose claim can test the
// keys.
func FindHolds(
	ctx context.Context, db *store.DB, keys []store.OrderingKey, shardKey store.ShardKey, alone bool,
) (h Holds, err error) {
	h.found, h.inClaim, err = db.PrepareClaim(ctx, keys, shardKey, alone)

	return h, err
}

// Claimable returns the event as the ledger must claim it, or false if its ordering key is known to be held.
func (h Holds) Claimable(event store.Event, key store.OrderingKey) (store.Event, bool) {
	if h.inClaim {
		event.UnlessHeld = key
	}

	return event, !h.found[key]
}
