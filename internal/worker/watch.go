package worker

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// watch polls for paused consumers, and for due messages of idle subscriptions. One poll covers all subscriptions, so
// its cost does not depend on their number. Slow polls are spaced out like slow fetches; see cursor.
//
// Without sharding, watchShard does both. With sharding, each shard gets a goroutine of watchShard for its due
// messages, and watch itself reads the pauses and looks for new shards.
func (w *Workers) watch(ctx context.Context) {
	if db := w.host.DB; !db.IsSharded() {
		w.watchShard(ctx, db)

		return
	}

	var watching sync.WaitGroup
	defer watching.Wait()

	watched := make(map[*store.DB]bool)

	for ctx.Err() == nil {
		for _, shard := range w.host.DB.KnownShards() {
			if !watched[shard] {
				watched[shard] = true

				watching.Go(func() { w.watchShard(ctx, shard) })
			}
		}

		took := w.poll(ctx, w.host.DB, nil) // reads only the pauses; watchShard looks for due messages
		w.restAfterPoll(ctx, took)
	}
}

func (w *Workers) watchShard(ctx context.Context, shard *store.DB) {
	for ctx.Err() == nil && !shard.IsRetired() {
		idle := w.wakeBusy(shard)
		took := w.poll(ctx, shard, idle)
		w.restAfterPoll(ctx, took)
	}

	if shard.IsRetired() {
		w.Wake() // this ends the shard's fetching goroutines
	}
}

// restAfterPoll sleeps for a random time, so that processes do not work in step.
func (w *Workers) restAfterPoll(ctx context.Context, took time.Duration) {
	poll := w.host.DB.Timing.Poll
	timing.Sleep(ctx, max(poll/2+rand.N(poll/2), min(restAfterFetch*took, longestRest)))
}

// wakeBusy wakes the subscriptions that know of due messages, and returns the queues of the idle subscriptions.
func (w *Workers) wakeBusy(shard *store.DB) (idle []identity.Key) {
	w.mu.Lock()
	defer w.mu.Unlock()

	for s := range w.subscriptions {
		if b := s.backlogOf(shard); b.behind.Load() {
			b.wakeUp()
		} else {
			idle = append(idle, s.queue)
		}
	}

	return idle
}

// poll asks the database which consumers are paused and which of the idle queues have due messages, and tells the
// subscriptions. It returns how long the database took.
func (w *Workers) poll(ctx context.Context, db *store.DB, idle []identity.Key) (took time.Duration) {
	var (
		due       store.Keys
		paused    []string
		hasPauses = db == w.host.DB // pauses are not read from single shards
	)

	err := db.Outages.Hold(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, db.Timing.Statement)
		defer cancel()

		start := time.Now()
		err = db.Read(ctx, func(tx *store.Tx) (err error) {
			if hasPauses {
				paused, err = operator.For(db).Paused(ctx, tx)
			}

			if err == nil && len(idle) > 0 {
				due, err = queue.For(db).Due(ctx, tx, idle)
			}

			return err
		})
		took = time.Since(start)

		return err
	})
	if err != nil {
		if ctx.Err() == nil && !db.IsRetired() {
			advice.PollFailed.Log(w.host.Logger, err, nil)
		}

		return took
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	for s := range w.subscriptions {
		if hasPauses {
			s.slots.paused.Store(slices.Contains(paused, s.consumer))
		}

		if due[s.queue] {
			s.backlogOf(db).wakeUp()
		}
	}

	return took
}
