package operator

import (
	"cmp"
	"context"
	"fmt"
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

// The values of inbox.State.
const (
	stateReceived    = "received"
	stateLeased      = "leased"
	stateWaiting     = "waiting"
	stateDead        = "dead"
	stateGivenUp     = "given-up"
	stateProcessed   = "processed"
	stateUnprocessed = "unprocessed"
)

func isUnprocessed(state string) bool {
	return state != "" && state != stateDead && state != stateProcessed && state != stateGivenUp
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

// List calls yield for each event that matches, until yield returns false. It reads the shortest listing that contains
// all of them.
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
	case f.Keys != nil:
		entries, err = o.Find(ctx, f.Keys, f.Brief)
	case f.EventID != "":
		entries, err = o.FindID(ctx, f.EventID, f.Brief)
	case f.Unpublished:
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

// Each calls yield for each event of a listing after a position, until yield returns false. If brief is set, the
// entries lack their messages. Each reads a page at a time, and merges the listings of all shards.
func (o *Operator) Each(
	ctx context.Context, l Listing, after store.Position, brief bool, yield func(Entry) bool,
) error {
	shards, err := o.db.Shards(ctx)
	if err != nil {
		return err
	}

	pagers := make([]*pager, len(shards))
	for i, shard := range shards {
		pagers[i] = &pager{shard: shard, listing: l, brief: brief, after: after}
	}

	for {
		var first *pager

		for _, p := range pagers {
			if err := p.fill(ctx); err != nil {
				return err
			}

			if len(p.unread) > 0 && (first == nil || l.isBefore(p.unread[0].position, first.unread[0].position)) {
				first = p
			}
		}

		if first == nil || !yield(first.unread[0]) {
			return nil
		}

		first.unread = first.unread[1:]
	}
}

func (l Listing) isBefore(a, b store.Position) bool {
	if l == NewestDeadLetters {
		return comparePositions(a, b) > 0
	}

	return comparePositions(a, b) < 0
}

func comparePositions(p, other store.Position) int {
	return cmp.Or(cmp.Compare(p.At, other.At), cmp.Compare(p.Seq, other.Seq), p.Key.Compare(other.Key))
}

// pager reads the listing of one shard.
type pager struct {
	shard   *store.DB
	listing Listing
	brief   bool

	after  store.Position
	unread []Entry
	ended  bool
}

// fill reads pages until there is an unread entry or the listing ends.
func (p *pager) fill(ctx context.Context) error {
	size := 20 // pages with messages are small, since one message may have 256 MB
	if p.brief {
		size = 1000
	}

	for len(p.unread) == 0 && !p.ended {
		var (
			page    []store.Position
			entries []Entry
		)

		err := p.shard.Read(ctx, func(tx *store.Tx) (err error) {
			page, err = p.readPage(ctx, tx, size)
			if err == nil {
				entries, err = For(p.shard).entriesOf(ctx, tx, KeysOf(page), !p.brief)
			}

			return err
		})
		if err != nil {
			return err
		}

		for _, position := range page {
			p.after = position
			if len(entries) > 0 && entries[0].Key == position.Key { // an event deleted meanwhile has no entry
				entries[0].position = position
				p.unread = append(p.unread, entries[0])
				entries = entries[1:]
			}
		}

		p.ended = len(page) < size
	}

	return nil
}

func (p *pager) readPage(ctx context.Context, tx *store.Tx, size int) ([]store.Position, error) {
	if p.listing == WaitingOutputs {
		return For(p.shard).pageOfWaiting(ctx, tx, p.after, size)
	}

	return For(p.shard).Page(ctx, tx, p.listing, p.after, size)
}

const cursorFormat = "%d.%d"

// FormatCursor returns the text with which a search continues from a position, and "" for the zero position.
func FormatCursor(p store.Position) string {
	if p == (store.Position{}) {
		return ""
	}

	return fmt.Sprintf(cursorFormat, p.At, p.Seq)
}

// ParseCursor accepts only texts from [FormatCursor]. "" is the position before the newest dead letter.
func ParseCursor(cursor string) (p store.Position, ok bool) {
	if cursor == "" {
		return store.Position{At: store.Never}, true
	}

	_, err := fmt.Sscanf(cursor, cursorFormat, &p.At, &p.Seq)

	return p, err == nil && p.At > 0 && p.At <= store.Never && cursor == FormatCursor(p)
}
