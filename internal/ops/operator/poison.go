package operator

import (
	"context"
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// FindCopied returns the keys of the events that have had a poison copy, unless the copy is on record as given up. The
// record of a published copy is deleted, but the link to it remains.
func (o *Operator) FindCopied(ctx context.Context, keys []identity.Key) ([]identity.Key, error) {
	return store.Gather(ctx, o.db, func(tx *store.Tx) ([]identity.Key, error) {
		steps, err := o.StepsWithPrefix(ctx, tx, keys, store.LinkPrefix)
		if err != nil {
			return nil, err
		}

		letterOf := make(map[identity.Key]identity.Key) // by the key of the copy

		for _, s := range steps {
			if l, ok := s.Link(); ok && l.Relation == store.PoisonCopy {
				letterOf[l.To] = s.Key
			}
		}

		copies, err := o.entriesOf(ctx, tx, slices.Collect(maps.Keys(letterOf)), withoutMessages)
		for _, c := range copies {
			if c.Resolution != nil || c.Erasure != nil {
				delete(letterOf, c.Key)
			}
		}

		return withoutRepeats(slices.Collect(maps.Values(letterOf))), err
	})
}
