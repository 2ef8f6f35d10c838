package worker

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox/internal/store"
)

// onShard calls work with the shard of the keys, and with a timeout of Timing.Statement. During an outage it waits
// and retries, until the context waiting ends. A call that is running then may continue until the context working ends.
//
// If resharding has separated the keys, the error is [store.ErrResharded].
func onShard(
	waiting, working context.Context,
	db *store.DB,
	keys []store.ShardKey,
	work func(ctx context.Context, shard *store.DB) error,
) error {
	outages := db.Outages.For(nil)
	if len(keys) > 0 {
		outages = db.Outages.For(keys[0])
	}

	for {
		err := outages.Hold(waiting, func() error {
			ctx, cancel := context.WithTimeout(working, db.Timing.Statement)
			defer cancel()

			shard, err := db.ShardOf(ctx, keys...)
			if err != nil {
				return err
			}

			return work(ctx, shard)
		})
		// A single key cannot be split, so after resharding the loop looks up the key's new shard.
		if len(keys) != 1 || !errors.Is(err, store.ErrResharded) {
			return err
		}
	}
}
