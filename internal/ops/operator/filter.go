package operator

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/identity/producer"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Filter selects events. inbox.Filter documents its fields.
type Filter struct {
	State, Consumer, EventID string
	Keys                     []identity.Key
	OlderThan                time.Duration
	Newest, Brief, Blocking  bool
	WithoutPayloads          bool
	Unpublished              bool
}

// List calls yield for each event that matches the filter, until yield returns false. It looks the events up if the
// filter names keys or an id. Otherwise it reads the shortest [Listing] that contains all matching events.
func (o *Operator) List(ctx context.Context, f Filter, yield func(Entry) bool) error {
	// each skips an entry that does not match, and reports whether to continue.
	each := func(e Entry) bool { return !f.matches(e) || yield(e) }

	var (
		entries []Entry
		err     error
	)

	switch {
	case f.WithoutPayloads:
		entries, err = o.Summarize(ctx, f.Keys)
	case len(f.Keys) > 1 && !f.Brief:
		return o.findEach(ctx, f.Keys, each)
	case f.Keys != nil:
		entries, err = o.Find(ctx, f.Keys, f.Brief)
	case f.EventID != "":
		entries, err = o.FindID(ctx, f.EventID, f.Brief)
	case f.Unpublished: // the listing Unpublished would not do, because it has only the events with a stored message
		return o.Each(ctx, WaitingOutputs, store.Position{}, f.Brief, each)
	case f.Blocking:
		return o.Each(ctx, BlockingDeadLetters, store.Position{}, f.Brief, each)
	case f.Newest:
		from := store.Position{At: store.Time(time.Now().Add(-f.OlderThan).UnixMicro()), Seq: math.MaxInt64}
		if f.OlderThan == 0 {
			from.At = store.Never
		}

		return o.Each(ctx, NewestDeadLetters, from, f.Brief, each)
	case f.State == stateDead:
		return o.Each(ctx, DeadLetters, store.Position{}, f.Brief, each)
	case isUnprocessed(f.State):
		return o.listUnfinished(ctx, f, each)
	default:
		return o.Each(ctx, All, store.Position{}, f.Brief, each)
	}

	if err != nil {
		return err
	}

	for _, e := range entries {
		if !each(e) {
			break
		}
	}

	return nil
}

// listUnfinished reads the unprocessed events, and then the processed events whose messages stay stored until their
// outputs are published.
func (o *Operator) listUnfinished(ctx context.Context, f Filter, each func(Entry) bool) error {
	more := true

	err := o.Each(ctx, Unprocessed, store.Position{}, f.Brief, func(e Entry) bool {
		more = each(e)

		// Stop at the first event that is too young, because all following events are even younger.
		return more && (f.OlderThan == 0 || time.Since(e.ReceivedAt) > f.OlderThan)
	})
	if err != nil || !more {
		return err
	}

	return o.Each(ctx, Unpublished, store.Position{}, f.Brief, each)
}

func (f Filter) matches(e Entry) bool {
	since := e.ReceivedAt
	if f.Unpublished {
		since = e.UnpublishedSince
	} else if !e.DeadAt.IsZero() {
		since = e.DeadAt
	}

	return e.hasState(f.State) &&
		(!f.Blocking || e.Blocking) &&
		(!f.Unpublished || !e.UnpublishedSince.IsZero()) &&
		(f.Consumer == "" || identity.Printable(e.Event.Consumer) == identity.Printable(f.Consumer)) &&
		(f.EventID == "" || f.matchesID(e.Event.ID)) &&
		(f.OlderThan == 0 || time.Since(since) > f.OlderThan)
}

func (f Filter) matchesID(id string) bool {
	spellings := producer.Spellings(identity.Printable(f.EventID))

	return slices.Contains(spellings[:], identity.Printable(id))
}

func (e Entry) hasState(state string) bool {
	switch state {
	case stateUnprocessed:
		return isUnprocessed(e.State)
	case stateGivenUp:
		return e.Resolution != nil
	default:
		return state == "" || state == e.State
	}
}

func isUnprocessed(state string) bool {
	return state != "" && state != stateDead && state != stateProcessed && state != stateGivenUp
}
