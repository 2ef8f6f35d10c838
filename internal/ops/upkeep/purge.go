package upkeep

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Purge is an operator's purge: it deletes the rows of events that were processed longer than age ago. It drops no
// partition, but deletes the rows of old partitions like all other rows.
func (u *Upkeep) Purge(ctx context.Context, age time.Duration) (rows int64, err error) {
	const dropsPartitions = false

	err = catchPanic(func() (err error) {
		rows, err = u.purgeTables(ctx, age, manualPurgeInterval, dropsPartitions)

		return err
	})

	return rows, err
}

// purgeOld is one pass of the duty that applies the retention.
func (u *Upkeep) purgeOld(ctx context.Context) error {
	retention, err := u.Registry.RecordRetention(ctx)
	if err != nil || retention == 0 {
		return err
	}

	dropsPartitions := u.DB.Settings.Period > 0
	_, err = u.purgeTables(ctx, retention, purgeInterval(u.Retention), dropsPartitions)

	return err
}

// purgeInterval returns how often to purge: twenty times per retention, but at most once a minute.
func purgeInterval(retention time.Duration) time.Duration { return max(retention/20, time.Minute) }

// manualPurgeInterval is the time within which an operator's purge should finish. It sets the pace, see [defaultShare].
const manualPurgeInterval = 20 * time.Minute

// maxPurged is the most rows in one batch. Batches are short, because a redelivered event may have to wait for a batch,
// but large enough that the commit is a small part of the cost.
const maxPurged = 2000

var purgeLimits = store.Limits{Lock: lockWait}

// clockSkew is by how much the clocks of most producers may be ahead. Events from further in the future sort after the
// current events, so a separate scan looks for them.
const clockSkew = time.Hour

// purgeTables runs one [purging] on each shard, and returns the number of deleted rows. If dropsPartitions is set, it
// skips the partitions that dropOldPartitions will remove as a whole. The longer the purge takes compared with
// interval, the less it pauses, see [defaultShare].
func (u *Upkeep) purgeTables(
	ctx context.Context, age, interval time.Duration, dropsPartitions bool,
) (rows int64, err error) {
	shards, err := u.DB.Shards(ctx)
	if err != nil {
		return 0, err
	}

	var (
		group   errgroup.Group // in parallel, so that purging scales with the shards
		deleted atomic.Int64
	)

	for _, shard := range shards {
		p := &purging{upkeep: u, shard: shard, began: time.Now(), interval: interval, rows: &deleted}
		p.until = identity.FirstKeyAt(p.began.Add(clockSkew - age))

		group.Go(func() error { return catchPanic(func() error { return p.run(ctx, age, dropsPartitions) }) })
	}

	err = group.Wait()

	rows = deleted.Load()
	if rows > 0 {
		u.Purged(context.WithoutCancel(ctx), rows)
	}

	return rows, err
}

// purging is one pass over the old rows of one shard's ledger.
//
// If an event has a time, for example in its id, its key begins with that time. The purge finds such events by reading
// the ledger in the order of keys, and skips the recent keys, whose events are unlikely to have expired. So it scans
// each table three times. With a retention of 14 days, the scans read:
//
//  1. the keys with a time, from the oldest to about 14 days ago (the field until);
//  2. the keys that are dated more than clockSkew in the future, whose events may also have been processed long ago;
//  3. the keys without a time, in the order in which their events were processed.
//
// A key only says where to look. Whether a row is deleted depends on when its event was processed (the field cutoff).
// Each scan deletes in batches, and pauses between them.
type purging struct {
	upkeep   *Upkeep
	shard    *store.DB
	began    time.Time
	interval time.Duration // the time within which the pass should finish
	cutoff   store.Time    // rows that were processed earlier are deleted
	until    identity.Key  // events with higher keys are unlikely to be old enough
	oldest   time.Time     // the event time from which progress is measured
	rows     *atomic.Int64 // the number of rows deleted on all shards
}

// run purges the shard: first the ledger or its partitions, and then the steps that belong to no record.
func (p *purging) run(ctx context.Context, age time.Duration, dropsPartitions bool) error {
	tables, err := p.prepare(ctx, age, dropsPartitions)
	if err != nil {
		return err
	}

	for _, table := range tables {
		failure := p.purgeTable(ctx, table)

		// A missing partition is no failure, because it may have been dropped meanwhile.
		isMissingPartition := table != p.upkeep.DB.Tables.Ledger && errors.Is(failure, store.ErrNotMigrated)
		if !isMissingPartition {
			err = errors.Join(err, failure)
		}
	}

	if err != nil {
		return err
	}

	return p.purgeSteps(ctx)
}

// prepare checks that row-level security hides no rows from the purge, sets p.cutoff, and returns the tables to purge.
func (p *purging) prepare(
	ctx context.Context, age time.Duration, dropsPartitions bool,
) (tables []store.Table, err error) {
	err = p.shard.Within(ctx, purgeLimits, func(tx *store.Tx) error {
		if err := schema.For(p.shard).CheckPolicies(ctx, tx, operator.PurgeNeeds); err != nil {
			return err
		}

		now, err := p.upkeep.DB.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		p.cutoff = cutoff(now, age)
		tables, err = p.upkeep.tablesToPurge(ctx, tx, now.Time(), age, dropsPartitions)

		return err
	})

	return tables, err
}

// purgeTable runs the three scans that [purging] describes. If a scan fails, the others still run.
func (p *purging) purgeTable(ctx context.Context, table store.Table) error {
	lowestKey := identity.Key{}
	firstFutureKey := identity.FirstKeyAt(p.began.Add(clockSkew))

	pastErr := p.purgeTimed(ctx, table, lowestKey)
	futureErr := p.purgeTimed(ctx, table, firstFutureKey)
	untimedErr := p.purgeUntimed(ctx, table)

	return errors.Join(pastErr, futureErr, untimedErr)
}

// purgeTimed deletes the expired events whose keys contain a time, in the order of keys, starting after from.
// Unprocessed and recently processed events stay, and the next pass reads them again.
//
// The scan stops at the first batch that reaches p.until and has no expired event. A scan that starts beyond p.until
// thus stops at its first batch without an expired event.
func (p *purging) purgeTimed(ctx context.Context, table store.Table, from identity.Key) error {
	for {
		var (
			page    []store.Expiry
			expired int
		)

		find := func(tx *store.Tx) (keys []identity.Key, err error) {
			page, err = p.upkeep.DB.Upkeep.ScanExpiredByKey(ctx, tx, table, p.cutoff, from, maxPurged)
			for _, e := range page {
				if e.Expired {
					keys = append(keys, e.Key)
				}
			}

			expired = len(keys)

			return keys, err
		}
		remove := func(tx *store.Tx, keys []identity.Key) (int64, error) {
			return p.upkeep.DB.Upkeep.Purge(ctx, tx, keys, p.cutoff, store.WithSteps)
		}

		err := p.deleteBatch(ctx, find, remove)
		if err != nil || len(page) == 0 {
			return err
		}

		from = page[len(page)-1].Key
		p.reportProgress(from)

		isLastPage := len(page) < maxPurged
		reachedYoungEvents := expired == 0 && from.Compare(p.until) >= 0

		if isLastPage || reachedYoungEvents {
			return nil
		}
	}
}

// purgeUntimed deletes rows of events without a time, in the order in which they were processed.
func (p *purging) purgeUntimed(ctx context.Context, table store.Table) error {
	var from store.Position

	engine, canPurgeByTime := p.upkeep.DB.Engine.(store.TimePurger)
	needsKeys := !canPurgeByTime || p.upkeep.Archive != nil // only the events that were archived may be deleted

	for {
		var found []store.Position

		find := func(tx *store.Tx) (keys []identity.Key, err error) {
			found, err = p.upkeep.DB.Upkeep.ScanExpiredByTime(ctx, tx, table, p.cutoff, from, maxPurged)

			return operator.KeysOf(found), err
		}
		remove := func(tx *store.Tx, keys []identity.Key) (int64, error) {
			if needsKeys {
				return p.upkeep.DB.Upkeep.Purge(ctx, tx, keys, p.cutoff, store.WithSteps)
			}

			return engine.PurgeByTime(ctx, tx, table, p.cutoff, from, len(keys))
		}

		if err := p.deleteBatch(ctx, find, remove); err != nil {
			return err
		}

		const unknownShare = 0 // see Upkeep.Purging

		p.callProgressHook(unknownShare)

		if len(found) < maxPurged {
			return nil
		}

		from = found[len(found)-1]
	}
}

// purgeSteps deletes the old steps (such as the results of inbox.Once) of events that have no record. Such an event has
// never succeeded, or its record was removed with its partition. Other steps are purged with their events.
func (p *purging) purgeSteps(ctx context.Context) error {
	for {
		var deleted int64

		err := p.shard.Within(ctx, purgeLimits, func(tx *store.Tx) (err error) {
			deleted, err = p.upkeep.DB.Upkeep.PurgeSteps(ctx, tx, p.cutoff, maxPurged)

			return err
		})
		if err != nil || deleted != maxPurged {
			return err
		}
	}
}

// deleteBatch removes the rows that find returns, and then pauses in proportion to the time that this took.
func (p *purging) deleteBatch(
	ctx context.Context,
	find func(tx *store.Tx) ([]identity.Key, error), remove func(tx *store.Tx, keys []identity.Key) (int64, error),
) error {
	start := time.Now()

	rows, err := p.upkeep.archiveAndDelete(ctx, p.shard, find, remove)
	p.rows.Add(rows)

	share := cmp.Or(p.upkeep.PurgingShare, defaultShare(time.Since(p.began), p.interval))
	timing.Sleep(ctx, restAfter(time.Since(start), share))

	return err
}

// reportProgress reports which share of the time from p.oldest to p.until has been read.
func (p *purging) reportProgress(last identity.Key) {
	if p.oldest.IsZero() {
		p.oldest = last.Time()
	}

	share := 0.0
	if all := p.until.Time().Sub(p.oldest); all > 0 {
		share = min(float64(last.Time().Sub(p.oldest))/float64(all), 1)
	}

	p.callProgressHook(max(share, 0))
}

// callProgressHook calls [Upkeep].Purging, for one shard at a time. read is the share of the ledger that has been read.
func (p *purging) callProgressHook(read float64) {
	p.upkeep.reporting.Lock()
	defer p.upkeep.reporting.Unlock()

	p.upkeep.Purging(p.rows.Load(), read)
}

// cutoff returns the time before which everything is older than age. It uses the earlier of the database's clock and
// this process's clock, because a new primary's clock may be far ahead for a moment, which must not delete young rows.
// If this process's clock is behind, rows only stay for longer.
func cutoff(now store.Time, age time.Duration) store.Time {
	return min(now, store.Time(time.Now().UnixMicro())) - store.Time(age.Microseconds())
}
