package worker

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// lanes divide work among shards. Each shard has a queue and, while that is not empty, a goroutine. So no batch spans
// shards, and a shard that is down holds up only its own items. The items of a shard key stay in order, also through
// resharding.
type lanes[T any] struct {
	db      *store.DB
	eventOf func(T) store.Event
	work    func(batch []T) // handles a batch, in which no event occurs twice
	running *sync.WaitGroup

	mu      sync.Mutex
	queues  map[*store.DB][]T // a shard has an entry as long as its goroutine runs
	pending map[store.ShardKey]pendingKey
}

// pendingKey counts the unfinished items of a shard key. Further items of the key join the same queue, even if
// resharding has moved the key, so that they cannot overtake the unfinished items.
type pendingKey struct {
	shard *store.DB
	items int
}

func newLanes[T any](db *store.DB, running *sync.WaitGroup, eventOf func(T) store.Event, work func([]T)) *lanes[T] {
	return &lanes[T]{
		db: db, eventOf: eventOf, work: work, running: running,
		queues: make(map[*store.DB][]T), pending: make(map[store.ShardKey]pendingKey),
	}
}

// submit queues items. Without sharding, it does the work itself.
func (l *lanes[T]) submit(ctx context.Context, items []T) {
	if !l.db.IsSharded() {
		l.work(items)

		return
	}

	shards := l.locate(ctx, items)

	l.mu.Lock()
	defer l.mu.Unlock()

	for i, item := range items {
		key := l.eventOf(item).ShardKey
		shard := cmp.Or(l.pending[key].shard, shards[i])
		l.pending[key] = pendingKey{shard, l.pending[key].items + 1}

		if _, isRunning := l.queues[shard]; !isRunning {
			l.running.Go(func() { l.drain(shard) })
		}

		l.queues[shard] = append(l.queues[shard], item)
	}
}

// locate returns the shard of each item. If the lookup fails, all items go to one queue, where work runs into the same
// error and reports it.
func (l *lanes[T]) locate(ctx context.Context, items []T) (shards []*store.DB) {
	err := l.db.Outages.Hold(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, l.db.Timing.Statement)
		defer cancel()

		shards, err = l.db.Locate(ctx, shardKeysOf(items, l.eventOf))

		return err
	})
	if err != nil {
		return slices.Repeat([]*store.DB{l.db}, len(items))
	}

	return shards
}

func (l *lanes[T]) drain(shard *store.DB) {
	for batch := l.nextBatch(shard, nil); len(batch) > 0; batch = l.nextBatch(shard, batch) {
		l.work(batch)
	}
}

// nextBatch records that a batch is finished, and takes the next batch from the queue. If there is none, the goroutine
// must end.
func (l *lanes[T]) nextBatch(shard *store.DB, finished []T) []T {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, key := range shardKeysOf(finished, l.eventOf) {
		l.pending[key] = pendingKey{shard, l.pending[key].items - 1}
		if l.pending[key].items == 0 {
			delete(l.pending, key)
		}
	}

	waiting := l.queues[shard]
	taken := make(store.Keys)
	n := 0
	for n < min(len(waiting), maxBatch) {
		key := l.eventOf(waiting[n]).Key
		if taken[key] {
			break
		}

		taken[key] = true
		n++
	}

	l.queues[shard] = waiting[n:]
	if n == 0 {
		delete(l.queues, shard)
	}

	return waiting[:n:n]
}

// shardKeysOf returns the shard key of each item, or nil without sharding.
func shardKeysOf[T any](items []T, eventOf func(T) store.Event) (keys []store.ShardKey) {
	for _, item := range items {
		key := eventOf(item).ShardKey
		if key == nil {
			return nil
		}

		keys = append(keys, key)
	}

	return keys
}

func eventOfArrival(a queue.Arrival) store.Event { return a.Event }

func eventOfCompletion(c completion) store.Event { return c.delivery.Event }
