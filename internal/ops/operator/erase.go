package operator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// EraseAll deletes the messages, outputs and steps (such as the results of inbox.Once) of events, and records the
// events as processed. It returns how many of the given keys were on record.
//
// An event can have data under further keys, such as its former identity, to which its own key has links (see
// [store.Link]). EraseAll works in rounds. Each round is a call of eraseWithLinks, which has two steps:
//
//  1. It calls eraseOnShard, which erases the keys that have no links left to follow, and postpones the others.
//  2. For each postponed key, it calls itself twice: for the linked keys, and then for the postponed key.
//
// For example, if A links to B, step 1 postpones A, and step 2 erases B and then A.
//
// A key is busy if a worker has leased its message, or that of a linked key. A round leaves busy keys to the next
// round. If keys stay busy for too long, the error is [store.ErrInFlight].
func (o *Operator) EraseAll(ctx context.Context, keys []identity.Key, d Decision) (erased int64, err error) {
	const pause = 100 * time.Millisecond

	start := time.Now()

	for {
		visited := make(store.Keys)
		n, busy, err := o.eraseWithLinks(ctx, keys, visited, d)
		erased += n

		switch {
		case err != nil || len(busy) == 0:
			return erased, err
		case time.Since(start) > o.db.Timing.Erase:
			return erased, fmt.Errorf("%w: handlers have %d of the events, such as %s; "+
				"try again, or pause their consumer first",
				store.ErrInFlight, len(busy), busy[0])
		}

		keys = busy

		timing.Sleep(ctx, pause)
	}
}

// eraseWithLinks erases each key after the keys that it links to. Erasing a key deletes its links, so in the opposite
// order an interrupted erasure would not find the linked keys again. It returns how many of keys it has erased, and
// which of them are busy.
//
// visited has the keys that this round has already reached. Links to them are not followed, since links may form a
// cycle.
func (o *Operator) eraseWithLinks(
	ctx context.Context, keys []identity.Key, visited store.Keys, d Decision,
) (n int64, busy []identity.Key, err error) {
	for _, key := range keys {
		visited[key] = true
	}

	postponed := make(map[identity.Key][]identity.Key)

	err = o.db.EachShard(ctx, func(shard *store.DB) error {
		erased, left, err := For(shard).eraseOnShard(ctx, keys, visited, d)
		n += erased
		busy = append(busy, left.busy...)
		maps.Copy(postponed, left.postponed)

		return err
	})
	if err != nil {
		return n, busy, err
	}

	for key, linked := range postponed {
		_, busyLinked, err := o.eraseWithLinks(ctx, linked, visited, d)
		if err != nil {
			return n, busy, err
		}

		if len(busyLinked) > 0 {
			busy = append(busy, key)

			continue
		}

		// The linked keys are now visited, so this call no longer postpones key for them.
		erased, stillBusy, err := o.eraseWithLinks(ctx, []identity.Key{key}, visited, d)
		n += erased

		if err != nil {
			return n, busy, err
		}

		if len(stillBusy) > 0 {
			busy = append(busy, key)
		}
	}

	return n, busy, nil
}

// unerased has the keys that eraseOnShard has left alone.
type unerased struct {
	busy      []identity.Key                  // the keys whose messages a worker has leased
	postponed map[identity.Key][]identity.Key // for each postponed key, the linked keys that must be erased first
}

func (u unerased) has(key identity.Key) bool {
	return slices.Contains(u.busy, key) || u.postponed[key] != nil
}

// eraseOnShard erases, in one transaction, the keys that are not busy and have no links to unvisited keys.
func (o *Operator) eraseOnShard(
	ctx context.Context, keys []identity.Key, visited store.Keys, d Decision,
) (n int64, left unerased, err error) {
	erase := func(c *queue.Change) (int, error) {
		entries, locked, err := o.lockEntries(ctx, c, keys, withoutMessages)
		if err != nil {
			return 0, err
		}

		if err := o.AddResolutions(ctx, c.Tx, entries); err != nil {
			return 0, err
		}

		var erased []Entry

		links := make(map[identity.Key][]store.Link)
		left = unerased{postponed: make(map[identity.Key][]identity.Key)}

		for _, e := range entries {
			links[e.Key], err = c.Tx.ReadLinks(ctx, e.Key)
			linked := unvisited(links[e.Key], visited)

			switch {
			case err != nil:
				return 0, err
			case e.isInUse(locked):
				left.busy = append(left.busy, e.Key)
			case len(linked) > 0:
				left.postponed[e.Key] = linked
			default:
				erased = append(erased, e)
			}
		}

		if err := c.Abandon(ctx, KeysOfEntries(erased)); err != nil {
			return 0, err
		}

		// Start from keys and not from the entries: an event whose attempts have all been rolled back has steps, but no
		// record and therefore no entry.
		erasable := slices.DeleteFunc(slices.Clone(keys), left.has)
		if err := c.DeleteResults(ctx, erasable); err != nil {
			return 0, err
		}

		if err := o.recordResolutions(ctx, c.Tx, erased, wire.Erased, d); err != nil {
			return 0, err
		}

		return len(erased), restorePlaceholders(ctx, c.Tx, KeysOfEntries(erased), links)
	}

	n, err = queue.EraseMessages(ctx, o.db, keys, o.withAccess(ctx, erasing, erase))

	return n, left, err
}

func unvisited(links []store.Link, visited store.Keys) (keys []identity.Key) {
	for _, l := range links {
		if !visited[l.To] {
			keys = append(keys, l.To)
		}
	}

	return keys
}

// restorePlaceholders writes back the links that mark erased records as placeholders. Links are stored as steps, so the
// erasure has deleted them.
//
// A placeholder is a record under an event's former identity. It makes processes that still use that identity skip the
// event; see inbox.WithFormerIdentity. Without its link, the placeholder would look like a record of such a process,
// and other events with that former identity would be skipped as duplicates.
func restorePlaceholders(
	ctx context.Context, tx *store.Tx, erased []identity.Key, links map[identity.Key][]store.Link,
) error {
	for _, key := range erased {
		for _, l := range links[key] {
			if l.Relation != store.CurrentIdentity {
				continue
			}

			if err := tx.KeepLink(ctx, key, l); err != nil {
				return err
			}
		}
	}

	return nil
}
