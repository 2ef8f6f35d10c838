package store

import (
	"context"
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// FindOnSeveralShards returns the sorted keys of recently processed events that more than one shard has on record.
// Their deliveries had different shard keys. A claim cannot notice that, because it reads only its own shard.
func (db *DB) FindOnSeveralShards(ctx context.Context) (doubled []identity.Key, err error) {
	shards, err := db.Shards(ctx)
	if err != nil || len(shards) < 2 {
		return nil, err
	}

	sample, err := Gather(ctx, db, func(tx *Tx) ([]identity.Key, error) {
		return db.cluster.sharder.LatestKeys(ctx, tx, max(1, auditSample/len(shards)))
	})
	if err != nil || len(sample) == 0 {
		return nil, err
	}

	recorded, err := Gather(ctx, db, func(tx *Tx) ([]identity.Key, error) {
		found, err := db.Ledger.Processed(ctx, tx, sample)

		return slices.Collect(maps.Keys(found)), err
	})
	if err != nil {
		return nil, err
	}

	records := make(map[identity.Key]int)

	for _, key := range recorded {
		records[key]++
		if records[key] == 2 {
			doubled = append(doubled, key)
		}
	}

	slices.SortFunc(doubled, identity.Key.Compare)

	return doubled, nil
}

// auditSample is the number of keys that each shard looks up in an audit, however many shards there are.
const auditSample = 5000
