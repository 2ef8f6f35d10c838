package store

import "context"

// KeyOutages are the outages that affect one shard key. In a sharded inbox, each shard has its own [Outages], so that
// work waits only for the shard that it needs. The key's shard is looked up only after a failure, or while some shard
// needs a probe. The methods Hold and Excuses are in hold.go.
type KeyOutages struct {
	inbox *Outages // the outages on which For was called, usually those of the whole inbox
	key   ShardKey
}

// For returns the outages of a key's shard. For a nil key, they are the outages of o's database.
func (o *Outages) For(key ShardKey) KeyOutages { return KeyOutages{o, key} }

// locate returns the outages of the key's current shard. If the shard cannot be found, it returns the outages of the
// whole inbox.
func (k KeyOutages) locate(ctx context.Context) *Outages {
	if k.key == nil {
		return k.inbox
	}

	ctx, cancel := context.WithTimeout(ctx, k.inbox.db.Timing.ProbeTimeout)
	defer cancel()

	shard, err := k.inbox.db.ShardOf(ctx, k.key)
	if err != nil {
		return k.inbox
	}

	return shard.Outages
}

func needsProbe(shard *DB) bool { return shard.Outages.NeedsProbe() }
