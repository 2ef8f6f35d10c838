package upkeep

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// maxDead is the most dead letters in one batch. An archive gets their payloads, so its batches are also limited in
// bytes.
const maxDead = 20

// discardDead is one pass of the duty that discards dead letters which are older than their retention. Their events
// then count as processed. A dead letter that blocks its ordering key stays, so the pass makes no other message due.
func (u *Upkeep) discardDead(ctx context.Context) error {
	retention, err := u.Registry.DeadLetterRetention(ctx)
	if err != nil || retention == 0 {
		return err
	}

	return u.DB.EachShard(ctx, func(shard *store.DB) error { return u.discardDeadOn(ctx, shard, retention) })
}

// discardDeadOn discards a shard's expired dead letters in batches, the oldest first.
func (u *Upkeep) discardDeadOn(ctx context.Context, shard *store.DB, retention time.Duration) error {
	var from store.Position // the end of the previous batch, some of whose dead letters may have stayed

	for {
		var (
			start   = time.Now()
			before  store.Time       // messages that became dead letters earlier have expired
			dead    []store.Position // the batch's expired dead letters, including the blocking ones
			expired int              // the length of dead before trimming
		)

		findExpired := func(tx *store.Tx) ([]identity.Key, error) {
			now, err := u.DB.Upkeep.Clock(ctx, tx)
			if err != nil {
				return nil, err
			}

			before = cutoff(now, retention)
			dead, err = operator.For(u.DB).Page(ctx, tx, operator.DeadLetters, from, maxDead)
			dead = slices.DeleteFunc(dead, func(d store.Position) bool { return d.At >= before })
			expired = len(dead)

			if err == nil && u.Archive != nil {
				dead, err = operator.For(u.DB).TrimPage(ctx, tx, dead)
			}

			if err != nil || len(dead) == 0 {
				return nil, err
			}

			return u.withoutBlocking(ctx, tx, operator.KeysOf(dead))
		}

		discard := func(tx *store.Tx, keys []identity.Key) (int64, error) {
			why := operator.Decision{Reason: fmt.Sprintf("WithDeadLetterRetention(%s)", retention)}
			n, err := operator.For(u.DB).DiscardOlder(ctx, tx, keys, before, wire.Expired, why)

			return int64(n), err
		}

		_, err := u.archiveAndDelete(ctx, shard, findExpired, discard)

		isLast := expired < maxDead && len(dead) == expired
		if err != nil || isLast {
			return err
		}

		from = dead[len(dead)-1]

		timing.Sleep(ctx, restAfter(time.Since(start), minPurgingShare))
	}
}

// withoutBlocking returns the keys of the dead letters that do not block their ordering key.
func (u *Upkeep) withoutBlocking(ctx context.Context, tx *store.Tx, dead []identity.Key) ([]identity.Key, error) {
	const withoutMessages = false

	entries, err := operator.For(u.DB).Entries(ctx, tx, dead, withoutMessages)
	entries = slices.DeleteFunc(entries, func(e operator.Entry) bool { return e.Blocking })

	return operator.KeysOfEntries(entries), err
}
