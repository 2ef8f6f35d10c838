package operator

import (
	"context"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// An event whose attempts have all been rolled back, such as a poisoned event, has no record. Its results of inbox.Once
// remain, and only its key identifies them.

// FindUnrecorded returns the keys that have steps, other than links, but no record.
func (o *Operator) FindUnrecorded(ctx context.Context, keys []identity.Key) ([]identity.Key, error) {
	return store.Gather(ctx, o.db, func(tx *store.Tx) (found []identity.Key, err error) {
		entries, err := o.plainEntriesOf(ctx, tx, keys, withoutMessages)
		if err != nil {
			return nil, err
		}

		unrecorded := keysWithoutEntry(keys, entries)
		if len(unrecorded) == 0 {
			return nil, nil
		}

		steps, err := o.StepsWithPrefix(ctx, tx, unrecorded, "")
		for _, s := range steps {
			if !s.IsLink() {
				found = append(found, s.Key)
			}
		}

		return withoutRepeats(found), err
	})
}

// withUnrecorded returns an entry for each key, in the order of keys. An entry that it adds has only its key.
func withUnrecorded(entries []Entry, keys []identity.Key) []Entry {
	for _, key := range keysWithoutEntry(keys, entries) {
		entries = append(entries, Entry{Key: key})
	}

	sortLike(keys, entries)

	return entries
}

func keysWithoutEntry(keys []identity.Key, entries []Entry) []identity.Key {
	recorded := KeysOfEntries(entries)

	return slices.DeleteFunc(slices.Clone(keys), func(key identity.Key) bool { return slices.Contains(recorded, key) })
}
