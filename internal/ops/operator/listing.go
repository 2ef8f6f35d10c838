package operator

import (
	"cmp"
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Each reads a page of a listing at a time, from a position on, and calls yield for each event until it returns false. If brief,
// it leaves out their messages. It merges the listings of all shards.
func (o *Operator) Each(ctx context.Context, l Listing, after store.Position, brief bool, yield func(Entry) bool) error {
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

		if first == nil || !yield(first.unread[0].entry) {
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

// listed is an entry with its position in a listing.
type listed struct {
	position store.Position
	entry    Entry
}

// pager reads the listing of one shard.
type pager struct {
	shard   *store.DB
	listing Listing
	brief   bool

	after  store.Position
	unread []listed
	ended  bool
}

// fill reads pages until there is an unread entry or the listing ends.
func (p *pager) fill(ctx context.Context) error {
	size := 20 // since a message may have 256 MB
	if p.brief {
		size = 1000
	}

	for len(p.unread) == 0 && !p.ended {
		var (
			page    []store.Position
			entries []Entry
		)

		err := p.shard.Read(ctx, func(tx *store.Tx) (err error) {
			if page, err = For(p.shard).Page(ctx, tx, p.listing, p.after, size); err == nil {
				entries, err = For(p.shard).entriesOf(ctx, tx, keysOf(page), !p.brief)
			}

			return err
		})
		if err != nil {
			return err
		}

		for _, position := range page {
			if p.after = position; len(entries) > 0 && entries[0].Key == position.Key { // unless the event was deleted meanwhile
				p.unread, entries = append(p.unread, listed{position, entries[0]}), entries[1:]
			}
		}

		p.ended = len(page) < size
	}

	return nil
}
