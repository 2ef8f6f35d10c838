package inbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
)

// Resolution records that an event was given up or erased. It is kept as long as the event's record, see [Entry].Resolution.
type Resolution struct {
	Kind ResolutionKind
	// At is when the action was taken, on the database's clock.
	At time.Time
	// By names the person or program that took the action, and Reason says why. Both are optional, and are stored in a printable
	// form. They outlast an erasure, so keep customers' data out of them.
	By, Reason string
	// Handled reports that the handler's writes had been committed, and only its unpublished outputs were given up.
	Handled bool
}

// ResolutionKind is the action that a [Resolution] records. Later versions may add kinds.
type ResolutionKind string

// The kinds of resolutions.
const (
	ResolutionDiscarded = ResolutionKind(wire.Discarded) // by [Inbox.Discard]
	ResolutionCancelled = ResolutionKind(wire.Cancelled) // by [Inbox.Cancel]
	ResolutionErased    = ResolutionKind(wire.Erased)    // by [Inbox.Erase]
	ResolutionExpired   = ResolutionKind(wire.Expired)   // by [WithDeadLetterRetention]
)

// MaxReason is the length in bytes of the longest [Resolution].Reason.
const MaxReason = 1000

// Resolve is [Inbox.Discard], [Inbox.Cancel] or [Inbox.Erase], depending on r.Kind, and also records who took the action and why:
//
//	n, err := ib.Resolve(ctx, inbox.Resolution{Kind: inbox.ResolutionDiscarded, By: user, Reason: "charged by hand"}, key)
//
// It ignores r.At and r.Handled. Any other kind, and a reason longer than [MaxReason], are errors. If the database role may not insert steps,
// the action takes effect without a resolution, and an error is logged.
func (ib *Inbox) Resolve(ctx context.Context, r Resolution, keys ...Key) (int64, error) {
	action, ok := resolvingActions[r.Kind]

	switch {
	case !ok:
		return 0, fmt.Errorf("inbox: Resolution.Kind %q must be %q, %q or %q",
			identity.Printable(string(r.Kind)), ResolutionDiscarded, ResolutionCancelled, ResolutionErased)
	case len(r.Reason) > MaxReason:
		return 0, fmt.Errorf("inbox: Resolution.Reason has %d bytes, more than the %d that can be stored", len(r.Reason), MaxReason)
	}

	defer ib.workers.Wake()

	decision := operator.Decision{By: identity.Printable(r.By), Reason: identity.LastError(errors.New(r.Reason))}

	n, err := action.run(ib, ctx, identityKeys(keys), decision)
	if errors.Is(err, operator.ErrUnrecorded) { // an operator's role may date from before there were resolutions
		ib.advice.WarnAlways(advice.UnrecordedResolution.With(r.Kind),
			err, watermill.LogFields{"table": ib.tables.Side("steps").String()})

		var more int64

		decision.Unrecorded = true
		more, err = action.run(ib, ctx, identityKeys(keys), decision)
		n += more
	}

	if err != nil {
		return n, fmt.Errorf("inbox: %s: %w", action.doing, err)
	}

	return n, nil
}

var resolvingActions = map[ResolutionKind]struct {
	doing string
	run   func(ib *Inbox, ctx context.Context, keys []identity.Key, d operator.Decision) (int64, error)
}{
	ResolutionDiscarded: {"discarding", (*Inbox).discard},
	ResolutionCancelled: {"cancelling", (*Inbox).cancel},
	ResolutionErased:    {"erasing", (*Inbox).erase},
}

func resolutionOf(r *wire.Resolution) *Resolution {
	if r == nil {
		return nil
	}

	return &Resolution{Kind: ResolutionKind(r.Kind), At: r.At, By: r.By, Reason: r.Reason, Handled: r.Handled}
}
