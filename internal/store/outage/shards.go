package outage

import (
	"context"
	"database/sql/driver"
	"time"
)

// KeyTracker follows the outages that affect one shard key. In a sharded inbox, each shard has its own [Tracker], so
// that work waits only for the shard that it needs. The key's shard is looked up only after a failure, or while some
// shard needs a probe. The methods Hold and Excuses are in hold.go.
type KeyTracker struct {
	inbox *Tracker // the outages on which For was called, usually those of the whole inbox
	key   driver.Value
}

// For returns the outages of a key's shard. For a nil key, they are the outages of o's database.
func (o *Tracker) For(key driver.Value) KeyTracker { return KeyTracker{o, key} }

// locate returns the outages of the key's current shard. If the shard cannot be found, it returns the outages of the
// whole inbox.
func (k KeyTracker) locate(ctx context.Context) *Tracker {
	if k.key == nil {
		return k.inbox
	}

	ctx, cancel := context.WithTimeout(ctx, k.inbox.settings.Timing.ProbeTimeout)
	defer cancel()

	shard, err := k.inbox.db.ShardOf(ctx, k.key)
	if err != nil {
		return k.inbox
	}

	return shard
}

func (k KeyTracker) someShardNeedsProbe() bool {
	return k.key != nil && k.inbox.db.AnyShard((*Tracker).NeedsProbe)
}

// MayBeSilent reports whether the server may have stopped answering. It probes the database if an earlier transaction
// has timed out. Without that probe, each waiting message would spend its own timeout on a silent server, and fail.
func (k KeyTracker) MayBeSilent(message context.Context, timeout time.Duration) bool {
	someShardNeedsProbe := k.someShardNeedsProbe()
	if !someShardNeedsProbe && !k.inbox.NeedsProbe() {
		return false
	}

	// A shutdown cancels the message, but says nothing about the server. So the probe does not end with the message's
	// context, but one timeout later, which is as much time as the transaction would have had.
	ctx, cancel := context.WithCancel(context.WithoutCancel(message))
	defer cancel()

	stop := context.AfterFunc(message, func() { time.AfterFunc(timeout, cancel) })
	defer stop()

	outages := k.inbox
	if someShardNeedsProbe {
		outages = k.locate(ctx)
	}

	if !outages.NeedsProbe() {
		return false
	}

	return outages.checkHealth(ctx) == unavailable || ctx.Err() != nil
}
