package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// The largest batches of rows and of dead letters. Batches are short, because a redelivered event may have to wait for
// a batch, but large enough that the commit is a small part of the cost. With an archive, dead letters are read with
// their payloads, which may have 256 MB each.
const (
	maxPurged = 2000
	maxDead   = 20
)

var purgeLimits = store.Limits{Lock: lockWait}

var purgeNeeds = schema.Needs{
	"ledger":   schema.Change | schema.Remove,
	"outputs":  schema.Remove,
	"steps":    schema.Remove,
	"payloads": schema.Read,
}

// purgeInterval returns how often to purge: twenty times per retention, but at most once a minute.
func purgeInterval(retention time.Duration) time.Duration { return max(retention/20, time.Minute) }

// manualPurgeInterval sets the pace of an operator's purge, see defaultShare.
const manualPurgeInterval = 20 * time.Minute

// Purge deletes rows of events that were processed longer than age ago.
func (u *Upkeep) Purge(ctx context.Context, age time.Duration) (rows int64, err error) {
	const dropsPartitions = false

	err = catchPanic(func() (err error) {
		rows, err = u.purgeTables(ctx, age, manualPurgeInterval, dropsPartitions)

		return err
	})

	return rows, err
}

func (u *Upkeep) purgeOld(ctx context.Context) error {
	dropsPartitions := u.DB.Settings.Period > 0
	_, err := u.purgeTables(ctx, u.Retention, purgeInterval(u.Retention), dropsPartitions)

	return err
}

// purging is one pass over the old rows of the ledger.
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

// clockSkew is by how much the clocks of most producers may be ahead. Events from further in the future sort after the
// current events, so a separate scan looks for them.
const clockSkew = time.Hour

// cutoff returns the time before which everything is older than age. It uses the earlier of the database's clock and
// this process's clock, because a new primary's clock may be far ahead for a moment, which must not delete young rows.
// If this process's clock is behind, rows only stay for longer.
func cutoff(now store.Time, age time.Duration) store.Time {
	return min(now, store.Time(time.Now().UnixMicro())) - store.Time(age.Microseconds())
}

// purgeTables deletes old rows in batches, each of which continues after the previous batch. If dropping is set, it
// skips partitions that will be dropped as a whole. The pass should finish within interval, see defaultShare.
func (u *Upkeep) purgeTables(ctx context.Context, age, interval time.Duration, dropping bool) (rows int64, err error) {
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

		group.Go(func() error { return catchPanic(func() error { return p.run(ctx, age, dropping) }) })
	}

	err = group.Wait()

	rows = deleted.Load()
	if rows > 0 {
		u.Purged(context.WithoutCancel(ctx), rows)
	}

	return rows, err
}

func (p *purging) run(ctx context.Context, age time.Duration, dropping bool) (err error) {
	u := p.upkeep
	shard := p.shard

	var tables []store.Table

	err = shard.Within(ctx, purgeLimits, func(tx *store.Tx) error {
		if err := schema.For(shard).CheckPolicies(ctx, tx, purgeNeeds); err != nil {
			return err
		}

		now, err := u.DB.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		p.cutoff = cutoff(now, age)
		tables, err = u.tablesToPurge(ctx, tx, now.Time(), dropping)

		return err
	})
	if err != nil {
		return err
	}

	// Each table is scanned three times:
	//   - the keys that contain a time, from the oldest key to about p.until;
	//   - the keys that are dated in the future, whose events can also have been processed long ago;
	//   - the keys without a time.
	// The recent keys between the first two scans are skipped, because their events are unlikely to have expired.
	future := identity.FirstKeyAt(p.began.Add(clockSkew))

	for _, table := range tables {
		pastErr := p.purgeTimed(ctx, table, identity.Key{})
		futureErr := p.purgeTimed(ctx, table, future)
		untimedErr := p.purgeUntimed(ctx, table)
		failed := errors.Join(pastErr, futureErr, untimedErr)

		// A missing partition is no failure, because it may have been dropped meanwhile.
		if table == u.DB.Tables.Ledger || !errors.Is(failed, store.ErrNotMigrated) {
			err = errors.Join(err, failed)
		}
	}

	// Delete the old steps (results of inbox.Once) whose events are not on record, until a batch is not full.
	for steps := int64(maxPurged); err == nil && steps == maxPurged; {
		err = shard.Within(ctx, purgeLimits, func(tx *store.Tx) (err error) {
			steps, err = u.DB.Upkeep.PurgeSteps(ctx, tx, p.cutoff, maxPurged)

			return err
		})
	}

	return err
}

// purgeTimed deletes events whose keys contain a time, the oldest first, from a key on. Unprocessed and recently
// processed events stay, and the next pass reads them again. It stops at the first batch that reaches p.until and has
// no expired event. A scan that starts beyond p.until thus stops at its first batch without an expired event.
func (p *purging) purgeTimed(ctx context.Context, table store.Table, from identity.Key) error {
	for {
		var (
			page    []store.Expiry
			expired int
		)

		err := p.deleteBatch(ctx, func(tx *store.Tx) (keys []identity.Key, err error) {
			page, err = p.upkeep.DB.Upkeep.ScanExpiredByKey(ctx, tx, table, p.cutoff, from, maxPurged)
			for _, e := range page {
				if e.Expired {
					keys = append(keys, e.Key)
				}
			}

			expired = len(keys)

			return keys, err
		})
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

// reportProgress reports which share of the time from p.oldest to p.until has been read.
func (p *purging) reportProgress(last identity.Key) {
	if p.oldest.IsZero() {
		p.oldest = last.Time()
	}

	share := 0.0
	if all := p.until.Time().Sub(p.oldest); all > 0 {
		share = min(float64(last.Time().Sub(p.oldest))/float64(all), 1)
	}

	p.callPurging(max(share, 0))
}

func (p *purging) callPurging(read float64) {
	p.upkeep.reporting.Lock()
	defer p.upkeep.reporting.Unlock()

	p.upkeep.Purging(p.rows.Load(), read)
}

// purgeUntimed deletes rows of events without a time, in the order in which they were processed.
func (p *purging) purgeUntimed(ctx context.Context, table store.Table) error {
	var from store.Position

	for {
		var found []store.Position

		err := p.deleteBatch(ctx, func(tx *store.Tx) (keys []identity.Key, err error) {
			found, err = p.upkeep.DB.Upkeep.ScanExpiredByTime(ctx, tx, table, p.cutoff, from, maxPurged)

			return operator.KeysOf(found), err
		})
		if err != nil {
			return err
		}

		const unknownShare = 0 // see Upkeep.Purging

		p.callPurging(unknownShare)

		if len(found) < maxPurged {
			return nil
		}

		from = found[len(found)-1]
	}
}

// deleteBatch deletes the rows that find returns, and then pauses in proportion to the time that this took.
func (p *purging) deleteBatch(ctx context.Context, find func(tx *store.Tx) ([]identity.Key, error)) error {
	start := time.Now()

	rows, err := p.upkeep.archiveAndDelete(ctx, p.shard, find, func(tx *store.Tx, keys []identity.Key) (int64, error) {
		return p.upkeep.DB.Upkeep.Purge(ctx, tx, keys, p.cutoff)
	})
	p.rows.Add(rows)

	share := cmp.Or(p.upkeep.PurgingShare, defaultShare(time.Since(p.began), p.interval))
	store.Sleep(ctx, restAfter(time.Since(start), share))

	return err
}

// archiveAndDelete calls remove for the keys that find returns, and returns the number of deleted events. With an
// archive this takes two transactions, so that no transaction is open and no lock is held while the archive works.
// Events that have changed meanwhile stay.
func (u *Upkeep) archiveAndDelete(
	ctx context.Context, shard *store.DB,
	find func(tx *store.Tx) ([]identity.Key, error), remove func(tx *store.Tx, keys []identity.Key) (int64, error),
) (n int64, err error) {
	var entries []operator.Entry

	err = shard.Within(ctx, purgeLimits, func(tx *store.Tx) error {
		n = 0 // Within may repeat this function

		keys, err := find(tx)
		if err != nil || len(keys) == 0 {
			return err
		}

		if u.Archive == nil {
			n, err = remove(tx, keys)
		} else {
			const withMessages = true

			entries, err = operator.For(u.DB).Entries(ctx, tx, keys, withMessages)
			if err == nil {
				err = operator.For(u.DB).AddResolutions(ctx, tx, entries)
			}

			// If a dead letter's message could not be decoded, a newer version has stored it. The dead letter stays
			// until that version archives it.
			entries = slices.DeleteFunc(entries, func(e operator.Entry) bool {
				return !e.DeadAt.IsZero() && e.Message == nil
			})
		}

		return err
	})
	if err != nil || len(entries) == 0 {
		return n, err
	}

	if err := u.callArchive(ctx, entries); err != nil {
		return 0, err
	}

	err = shard.Within(ctx, purgeLimits, func(tx *store.Tx) (err error) {
		n, err = remove(tx, operator.KeysOfEntries(entries))

		return err
	})

	return n, err
}

// archiveTimeout limits one call of the archive function: without it, a bucket that hangs would stop purging.
const archiveTimeout = 5 * time.Minute

// callArchive passes entries to the archive function, ordered by key.
func (u *Upkeep) callArchive(ctx context.Context, entries []operator.Entry) error {
	slices.SortFunc(entries, func(a, b operator.Entry) int { return a.Key.Compare(b.Key) })

	err := catchPanic(func() error {
		u.archiving.Lock()
		defer u.archiving.Unlock()

		bounded, cancel := context.WithTimeout(ctx, archiveTimeout)
		defer cancel()

		return u.Archive(bounded, entries)
	})
	if err != nil {
		return fmt.Errorf("WithArchive: archiving %d rows, which were not deleted: %w", len(entries), err)
	}

	u.Archived(context.WithoutCancel(ctx), int64(len(entries)))

	return nil
}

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

const (
	// staleAge is the default of the longest pause between two attempts. An unprocessed event that is older has either
	// failed again after such a pause, or has no handler.
	staleAge = 10 * time.Minute
	maxStale = 100
)

// findStale reports events that were received a while ago and are neither processed nor dead.
func (u *Upkeep) findStale(ctx context.Context) error {
	const brief = true

	var entries []operator.Entry

	err := operator.For(u.DB).Each(ctx, operator.Unprocessed, store.Position{}, brief, func(e operator.Entry) bool {
		if time.Since(e.ReceivedAt) <= staleAge {
			return false // all following events are even younger
		}

		// An event whose first attempt is scheduled for later is not stale.
		delayed := e.Attempts == 0 && e.LastError == "" && time.Until(e.DueAt) > 0
		if !delayed {
			entries = append(entries, e)
		}

		return len(entries) < maxStale
	})
	if err != nil || len(entries) == 0 {
		return err
	}

	fields := u.fields().Add(watermill.LogFields{"events": len(entries), "oldest": entries[0].ReceivedAt})
	u.Logger.Info("Inbox has stale events that are still not processed; run `inbox stale` to see why", fields)
	u.Stale(context.WithoutCancel(ctx), entries)

	return nil
}
