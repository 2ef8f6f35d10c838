package operator

import (
	"cmp"
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Report is the state of an inbox.
type Report struct {
	Consumers []ConsumerStats
	Duties    []store.Duty
	Size      Size
	Paused    []string // the names of the paused consumers
	Pauses    map[string]PauseRecord
}

// ConsumerStats has the fields of inbox.ConsumerStats, which documents them.
type ConsumerStats struct {
	Consumer                         string
	Received, Leased, Waiting, Dead  int64
	OldestUnprocessed                time.Duration
	AtLeast                          bool
	BlockedKeys, Collisions, Refused int64
}

// ScanConsumer reads the columns consumer, received, leased, waiting, dead, those with [IsLetter], those with
// [IsRefusedLetter], age of the oldest in milliseconds, and whether there are more.
func ScanConsumer(rows *sql.Rows, c *ConsumerStats) error {
	var oldest int64

	err := rows.Scan(&c.Consumer, &c.Received, &c.Leased, &c.Waiting, &c.Dead, &c.Collisions, &c.Refused,
		&oldest, &c.AtLeast)
	c.Dead -= c.Collisions
	c.Collisions -= c.Refused
	c.OldestUnprocessed = time.Duration(oldest) * time.Millisecond

	return err
}

// Size is the size of the tables on disk.
type Size struct {
	Partitions int          // the number of the ledger's partitions
	OldestEnds identity.Key // the end of the oldest partition's period; zero without partitions
	Bytes      int64        // indexes included
}

// A report counts a limited number of unfinished messages, and of dead letters. For each of the two kinds, the queues
// share the limit maxCounted, but each queue gets at least maxCountedOfQueue. Counting four times as many takes 35 ms
// on one core from around 2020.
const (
	maxCounted        = 25_000
	maxCountedOfQueue = 1_000
)

// Report counts messages, and describes the upkeep and the size of the tables.
func (o *Operator) Report(ctx context.Context) (Report, error) {
	return o.report(ctx, o.db.Settings.CountsAll)
}

// report ignores the limits if countsAll is set, for decisions that a lower bound cannot make.
func (o *Operator) report(ctx context.Context, countsAll bool) (r Report, err error) {
	const unlimited = 1 << 30

	leastOfQueue := maxCountedOfQueue
	if countsAll {
		leastOfQueue = unlimited
	}

	if !o.db.HasShards() {
		return o.reportShard(ctx, leastOfQueue)
	}

	err = o.db.EachShard(ctx, func(shard *store.DB) error {
		part, err := For(shard).reportShard(ctx, leastOfQueue)
		r.add(part)

		return err
	})

	return r, err
}

func (o *Operator) reportShard(ctx context.Context, leastOfQueue int) (Report, error) {
	return store.Query(ctx, o.db, func(tx *store.Tx) (r Report, err error) {
		r.Consumers, err = o.Stats(ctx, tx, maxCounted, leastOfQueue)
		if err != nil {
			return r, err
		}

		err = o.countBlockedKeys(ctx, tx, r.Consumers)
		if err != nil {
			return r, err
		}

		r.Duties, err = o.db.Upkeep.Duties(ctx, tx)
		if err != nil {
			return r, err
		}

		r.Paused, err = o.Paused(ctx, tx)
		if err != nil {
			return r, err
		}

		if len(r.Paused) > 0 {
			r.Pauses, err = o.readPauses(ctx, tx)
			if err != nil {
				return r, err
			}
		}

		r.Size, err = o.Size(ctx, tx)

		return r, err
	})
}

// add adds the report of a shard. Only the home shard, which has the upkeep's rows, reports duties and pauses.
func (r *Report) add(part Report) {
	r.Duties = append(r.Duties, part.Duties...)
	r.Paused = append(r.Paused, part.Paused...)
	r.Size.Bytes += part.Size.Bytes

	if len(part.Pauses) > 0 {
		r.Pauses = part.Pauses
	}

	for _, c := range part.Consumers {
		i, found := slices.BinarySearchFunc(r.Consumers, c, func(a, b ConsumerStats) int {
			return cmp.Compare(a.Consumer, b.Consumer)
		})
		if !found {
			r.Consumers = slices.Insert(r.Consumers, i, ConsumerStats{Consumer: c.Consumer})
		}

		sum := &r.Consumers[i]
		sum.Received += c.Received
		sum.Leased += c.Leased
		sum.Waiting += c.Waiting
		sum.Dead += c.Dead
		sum.Collisions += c.Collisions
		sum.Refused += c.Refused
		sum.BlockedKeys += c.BlockedKeys
		sum.OldestUnprocessed = max(sum.OldestUnprocessed, c.OldestUnprocessed)
		sum.AtLeast = sum.AtLeast || c.AtLeast
	}
}

// maxCountedBlocked limits the blocked keys that a report counts.
const maxCountedBlocked = 1_000

// countBlockedKeys sets each consumer's BlockedKeys: the number of ordering keys that its dead letters block.
func (o *Operator) countBlockedKeys(ctx context.Context, tx *store.Tx, consumers []ConsumerStats) error {
	// Skip the queries if there is certainly no dead letter.
	if !slices.ContainsFunc(consumers, func(c ConsumerStats) bool { return c.Dead > 0 || c.AtLeast }) {
		return nil
	}

	page, err := o.Page(ctx, tx, BlockingDeadLetters, store.Position{}, maxCountedBlocked)
	if err != nil {
		return err
	}

	blocking, err := o.entriesOf(ctx, tx, KeysOf(page), withoutMessages)

	counts := make(map[string]int64)
	for _, e := range blocking {
		counts[e.Event.Consumer]++
	}

	for i, c := range consumers {
		consumers[i].BlockedKeys = counts[c.Consumer]
		consumers[i].AtLeast = c.AtLeast || (c.Dead > 0 && len(page) == maxCountedBlocked)
	}

	return err
}

// Backlog returns the number of unfinished messages of each consumer, without dead letters, and within the limits of a
// [Report].
func (o *Operator) Backlog(ctx context.Context) (map[string]int64, error) {
	counted, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]ConsumerStats, error) {
		return o.Stats(ctx, tx, maxCounted, maxCountedOfQueue)
	})

	backlog := make(map[string]int64)
	for _, c := range counted {
		backlog[c.Consumer] += c.Received + c.Leased + c.Waiting
	}

	return backlog, err
}
