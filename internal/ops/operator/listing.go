package operator

import (
	"cmp"
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Listing names an ordered list of events, which [Operator.Each] reads.
type Listing uint8

// The listings.
const (
	All                 Listing = iota // by key, and so by time if the ids contain a time
	Unprocessed                        // without dead letters, the oldest first
	Unpublished                        // processed, with a stored message for unpublished outputs; by key
	DeadLetters                        // the oldest first
	NewestDeadLetters                  // the newest first
	BlockingDeadLetters                // by ordering key, which this listing puts in Position.Seq
	WaitingOutputs                     // with outputs to publish, the oldest first; not for [Statements.Page]
)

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
	size := 20
	if p.brief {
		size = 1000
	}

	for len(p.unread) == 0 && !p.ended {
		var (
			page    []store.Position
			entries []Entry
			listed  int // the length of the page before trimming
		)

		err := p.shard.Read(ctx, func(tx *store.Tx) (err error) {
			page, err = p.readPage(ctx, tx, size)
			listed = len(page)

			if err == nil && !p.brief {
				page, err = For(p.shard).TrimPage(ctx, tx, page)
			}

			if err == nil {
				entries, err = For(p.shard).entriesOf(ctx, tx, KeysOf(page), !p.brief)
			}

			return err
		})
		if err != nil {
			return err
		}

		// The entries are in the order of the page, so the first remaining entry belongs to the next position.
		for _, position := range page {
			p.after = position
			if len(entries) > 0 && entries[0].Key == position.Key { // an event deleted meanwhile has no entry
				entries[0].position = position
				p.unread = append(p.unread, entries[0])
				entries = entries[1:]
			}
		}

		p.ended = listed < size && len(page) == listed
	}

	return nil
}

func (p *pager) readPage(ctx context.Context, tx *store.Tx, size int) ([]store.Position, error) {
	if p.listing == WaitingOutputs {
		return For(p.shard).pageOfWaiting(ctx, tx, p.after, size)
	}

	return For(p.shard).Page(ctx, tx, p.listing, p.after, size)
}
