package operator

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Window selects a consumer's events by the time at which they were processed, or else received. Its names are
// printable, and an empty source selects all sources. Since is inclusive, and Until exclusive.
type Window struct {
	Consumer, Source string
	Since, Until     store.Time
}

// Selection is a record's key, and whether the record is in a [Window].
type Selection struct {
	Key      identity.Key
	Selected bool
}

// ScanSelection reads the columns key and whether it is selected.
func ScanSelection(rows *sql.Rows, s *Selection) error { return rows.Scan(&s.Key, &s.Selected) }

// Tally counts the events of a window. inbox.Forgotten documents its fields.
type Tally struct{ Events, Stored, Dead, Unpublished, Resolved int64 }

func (t *Tally) add(other Tally) {
	t.Events += other.Events
	t.Stored += other.Stored
	t.Dead += other.Dead
	t.Unpublished += other.Unpublished
	t.Resolved += other.Resolved
}

// Forgetting is one pass that forgets the processed events of a window. No index has the consumers, so it reads the
// ledger in the order of keys, and commits each page separately. It visits no key twice, and so needs no memory of them.
type Forgetting struct {
	Window
	Tally

	CountOnly bool
	Progress  func() // is called after each page
}

const (
	windowPage = 1000
	// lockPatience is how long a page waits for records that other transactions have locked.
	lockPatience = 30 * time.Second
	lockPause    = 50 * time.Millisecond
)

// PurgeNeeds is the access that row-level security must allow for a purge, and for [Operator.ForgetWindow].
var PurgeNeeds = schema.Needs{
	"ledger":   schema.Change | schema.Remove,
	"outputs":  schema.Remove,
	"steps":    schema.Remove,
	"payloads": schema.Read,
}

// ForgetWindow runs a pass. It first lowers f.Until to the database's time. f has the counts even after an error.
func (o *Operator) ForgetWindow(ctx context.Context, f *Forgetting) error {
	timing.Sleep(ctx, time.Millisecond) // SQLite's times have no finer unit, and the latest event must be in the past

	err := o.db.EachShard(ctx, func(shard *store.DB) error {
		return shard.Read(ctx, func(tx *store.Tx) error {
			now, err := shard.Upkeep.Clock(ctx, tx)
			if err != nil {
				return err
			}

			f.Until = min(f.Until, now)

			return schema.For(shard).CheckPolicies(ctx, tx, PurgeNeeds)
		})
	})
	if err != nil {
		return err
	}

	return o.db.EachShard(ctx, func(shard *store.DB) error { return For(shard).forgetOnShard(ctx, f) })
}

func (o *Operator) forgetOnShard(ctx context.Context, f *Forgetting) error {
	var after identity.Key

	for {
		page, err := store.Query(ctx, o.db, func(tx *store.Tx) ([]Selection, error) {
			return o.ScanWindow(ctx, tx, f.Window, after, windowPage)
		})
		if err != nil {
			return err
		}

		var keys []identity.Key

		for _, s := range page {
			after = s.Key
			if s.Selected {
				keys = append(keys, s.Key)
			}
		}

		if err := o.forgetPage(ctx, f, keys); err != nil {
			return err
		}

		f.Progress()

		if len(page) < windowPage {
			return nil
		}
	}
}

// forgetPage forgets or counts the events with these keys. The deletion skips a locked record, as of a duplicate in flight,
// because waiting would keep the other records locked. So forgetPage repeats it until no such record is left.
func (o *Operator) forgetPage(ctx context.Context, f *Forgetting, keys []identity.Key) error {
	for began := time.Now(); len(keys) > 0; timing.Sleep(ctx, lockPause) {
		if time.Since(began) > lockPatience {
			return fmt.Errorf("another transaction keeps the record with key %s locked", keys[0])
		}

		start := time.Now()

		tally, tried, err := o.forgetOnce(ctx, f, keys)
		if err != nil {
			return err
		}

		f.add(tally)

		if !f.CountOnly {
			timing.Sleep(ctx, time.Since(start)) // leaves half of the time to the consumers, and SQLite's lock too
		}

		if tally.Events == int64(len(tried)) {
			break
		}

		keys = tried
	}

	return nil
}

// forgetOnce is one transaction of forgetPage. It returns the keys that it has tried to forget.
func (o *Operator) forgetOnce(
	ctx context.Context, f *Forgetting, keys []identity.Key,
) (tally Tally, tried []identity.Key, err error) {
	inTx := o.db.Write
	if f.CountOnly {
		inTx = o.db.Read
	}

	err = inTx(ctx, func(tx *store.Tx) error {
		links, err := o.linksFrom(ctx, tx, keys)
		if err != nil {
			return err
		}

		tally, tried, err = o.selectForgettable(ctx, tx, f.Window, keys, links)
		if err != nil || f.CountOnly || len(tried) == 0 {
			return err
		}

		var placeholders []identity.Key

		for _, key := range tried {
			own, err := placeholdersAmong(ctx, tx, key, links[key])
			if err != nil {
				return err
			}

			placeholders = append(placeholders, own...)
		}

		if len(placeholders) > 0 {
			if _, err := o.db.Upkeep.Purge(ctx, tx, placeholders, f.Until); err != nil {
				return err
			}
		}

		tally.Events, err = o.db.Upkeep.Purge(ctx, tx, tried, f.Until)

		return err
	})

	return tally, tried, err
}

// selectForgettable counts the events with these keys, and returns the keys of those that nothing keeps.
func (o *Operator) selectForgettable(
	ctx context.Context, tx *store.Tx, w Window, keys []identity.Key, links map[identity.Key][]store.Link,
) (tally Tally, forgettable []identity.Key, err error) {
	entries, err := o.Entries(ctx, tx, keys, withoutMessages)
	if err != nil {
		return tally, nil, err
	}

	if err := o.AddResolutions(ctx, tx, entries); err != nil {
		return tally, nil, err
	}

	waiting, err := o.db.Ledger.FindWaitingOutputs(ctx, tx, keys)
	if err != nil {
		return tally, nil, err
	}

	isWaiting := make(store.Keys)
	for _, row := range waiting {
		isWaiting[row.Key] = true
	}

	for _, e := range entries {
		isPlaceholder := slices.ContainsFunc(links[e.Key], func(l store.Link) bool { return l.Relation == store.CurrentIdentity })
		isNewRecord := store.Time(e.ProcessedAt.UnixMicro()) >= w.Until // the event was handled after the scan

		switch {
		case isPlaceholder, isNewRecord: // a placeholder goes with its event
		case e.State == stateDead:
			tally.Dead++
		case e.State != stateProcessed:
			tally.Stored++
		case isWaiting[e.Key]:
			tally.Unpublished++
		case e.Resolution != nil || e.Erasure != nil:
			tally.Resolved++
		default:
			tally.Events++

			forgettable = append(forgettable, e.Key)
		}
	}

	return tally, forgettable, nil
}
