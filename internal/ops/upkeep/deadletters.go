package upkeep

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// discardDead discards dead letters that are older than their retention, after which their events count as processed.
// It leaves dead letters that block their ordering key, so it makes no other message due.
func (u *Upkeep) discardDead(ctx context.Context) error {
	return u.DB.EachShard(ctx, func(shard *store.DB) error { return u.discardDeadOn(ctx, shard) })
}

func (u *Upkeep) discardDeadOn(ctx context.Context, shard *store.DB) error {
	var from store.Position // each batch continues there, because some dead letters may stay

	for {
		var (
			start  = time.Now()
			before store.Time
			dead   []store.Position
		)

		findExpired := func(tx *store.Tx) ([]identity.Key, error) {
			now, err := u.DB.Upkeep.Clock(ctx, tx)
			if err != nil {
				return nil, err
			}

			before = cutoff(now, u.DeadLetterRetention)
			dead, err = operator.For(u.DB).Page(ctx, tx, operator.DeadLetters, from, maxDead)
			dead = slices.DeleteFunc(dead, func(d store.Position) bool { return d.At >= before })

			if err != nil || len(dead) == 0 {
				return nil, err
			}

			const withMessages = false

			entries, err := operator.For(u.DB).Entries(ctx, tx, operator.KeysOf(dead), withMessages)
			entries = slices.DeleteFunc(entries, func(e operator.Entry) bool { return e.Blocking })

			return operator.KeysOfEntries(entries), err
		}

		discard := func(tx *store.Tx, keys []identity.Key) (int64, error) {
			why := operator.Decision{Reason: fmt.Sprintf("WithDeadLetterRetention(%s)", u.DeadLetterRetention)}
			n, err := operator.For(u.DB).DiscardOlder(ctx, tx, keys, before, wire.Expired, why)

			return int64(n), err
		}

		_, err := u.archiveAndDelete(ctx, shard, findExpired, discard)
		if err != nil || len(dead) < maxDead {
			return err
		}

		from = dead[len(dead)-1]

		store.Sleep(ctx, restAfter(time.Since(start), minPurgingShare))
	}
}
