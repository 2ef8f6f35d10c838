package store

import (
	"context"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// EraseAll deletes the messages, outputs and steps of events, and records the events as processed. It returns how many were
// on record, and the keys that it has left alone because their messages are in use.
func (o *Operator) EraseAll(ctx context.Context, keys []identity.Key) (n int64, busy []identity.Key, err error) {
	err = o.db.EachShard(ctx, func(shard *DB) error {
		erased, left, err := shard.Operator.eraseOnShard(ctx, keys)
		n, busy = n+erased, append(busy, left...)

		return err
	})

	return n, busy, err
}

func (o *Operator) eraseOnShard(ctx context.Context, keys []identity.Key) (n int64, busy []identity.Key, err error) {
	n, err = o.changeMessages(ctx, keys, func(tx *Tx, order []OrderingKey) (int, error) {
		entries, locked, err := o.lockEntries(ctx, tx, keys, order, false)
		if err != nil {
			return 0, err
		}

		var erased []identity.Key

		busy = nil

		for _, e := range entries {
			if e.IsStored && !locked[e.Key] {
				busy = append(busy, e.Key)
			} else {
				erased = append(erased, e.Key)
			}
		}

		if err := o.db.queueStatements.Abandon(ctx, tx, erased); err != nil {
			return 0, err
		}

		// An event whose attempts have all been rolled back has steps but no record.
		idle := slices.DeleteFunc(slices.Clone(keys), func(key identity.Key) bool { return slices.Contains(busy, key) })

		return len(erased), o.db.queueStatements.DeleteResults(ctx, tx, idle)
	})

	return n, busy, err
}
