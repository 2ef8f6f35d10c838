package store

import (
	"context"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// linkPrefix begins the name of a step whose result is another key of the same event. A dead letter without an id has a generated
// key, and gets a second key when its id is found. The tab is there for the same reason as in operator.OriginalStep.
const linkPrefix = "\tsame event as "

// IsLink reports whether [DB.LinkEvents] has written the step.
func (s Step) IsLink() bool { return strings.HasPrefix(s.Name, linkPrefix) }

// LinkEvents records that two keys stand for the same event, so that erasing either erases both. It can be repeated.
func (db *DB) LinkEvents(ctx context.Context, a, b Event) error {
	link := func(from, to Event) error { // they may be on different shards
		return db.Within(ctx, Limits{ShardKey: from.ShardKey}, func(tx *Tx) error {
			return db.Ledger.KeepStep(ctx, tx, from.Key, linkPrefix+to.Key.Hex(), to.Key[:])
		})
	}

	if err := link(a, b); err != nil {
		return err
	}

	return link(b, a)
}

// ReadLinks returns the other keys of an event.
func (tx *Tx) ReadLinks(ctx context.Context, key identity.Key) (linked []identity.Key, err error) {
	steps, err := tx.db.Ledger.Steps(ctx, tx, key)
	for _, s := range steps {
		if s.IsLink() && len(s.Result) == len(key) {
			linked = append(linked, identity.Key(s.Result))
		}
	}

	return linked, err
}
