package process

import (
	"context"
	"fmt"
	"slices"

	"github.com/watermill-inbox/inbox/internal/store"
)

// ErrHeld is the error of an event in the state [Held].
var ErrHeld = fmt.Errorf("inbox: the message waits behind a stored message of its ordering key: %w", ErrSkip)

// holds tells a transaction which ordering keys are held, see [store.HeldKeys].
type holds struct {
	inClaim bool           // the claim tests the keys
	found   store.HeldKeys // otherwise: read before the transaction
}

// findHolds precedes the transaction of works. It sends nothing to a database whose claim can test the keys.
func (p *Processor) findHolds(ctx context.Context, works []*Work) (h holds, err error) {
	var order []store.OrderingKey

	for _, w := range works {
		if w.Claim.UnlessHeld != 0 {
			order = append(order, w.Claim.UnlessHeld)
		}
	}

	if len(order) > 0 {
		first := works[0]
		h.found, h.inClaim, err = p.DB.PrepareClaim(ctx, order, first.ShardKey, len(works) == 1 && first.Former == nil)
	}

	return h, err
}

// appendClaimable appends the event of w as the ledger has to claim it, unless its ordering key is known to be held.
func (h holds) appendClaimable(events []store.Event, w *Work) []store.Event {
	if h.found[w.Claim.UnlessHeld] {
		return events
	}

	event := w.Event
	if h.inClaim {
		event.UnlessHeld = w.Claim.UnlessHeld
	}

	return append(events, event)
}

// markHeld leaves the events of a batch to their subscriber that have an ordering key and are neither claimed nor duplicates, so
// that a held key does not end the batch. If the batch has claimed an event of the same key, the cause is something else.
func markHeld(works []*Work) {
	for _, w := range works {
		if w.result.State != unclaimed || w.Claim.UnlessHeld == 0 {
			continue
		}

		isFree := slices.ContainsFunc(works, func(other *Work) bool {
			return other.result.State == claimed && other.Claim.UnlessHeld == w.Claim.UnlessHeld
		})
		if !isFree {
			w.result = Result{State: Held, Err: ErrHeld}
		}
	}
}
