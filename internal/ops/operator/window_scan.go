package operator

import (
	"bytes"
	"context"
	"database/sql"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// No index has the consumers, so up to four scans find the events of a window. Each event belongs to one scan:
//
//	the event                            is found in
//	has a time in its key                the primary key, because that time does not say when the event was handled
//	has no time, and is processed        the purge's index
//	has no time, and is a dead letter    the listing DeadLetters
//	has no time, and is unprocessed      the listing Unprocessed
//
// For a window without a start, the indexes would list the events of all consumers, which costs more than the table. So
// the first scan then reads all keys.

const windowPage = 1000

// The highest key with a time, and the highest key of all.
var (
	lastTimedKey = identity.Key(append([]byte{identity.FirstUntimed[0] - 1}, lastKey[1:]...))
	lastKey      = identity.Key(bytes.Repeat([]byte{0xff}, len(identity.Key{})))
)

// Selection is a record's key, and whether the record is in a [Window].
type Selection struct {
	Key      identity.Key
	Selected bool
}

// ScanSelection reads the columns key and whether it is selected.
func ScanSelection(rows *sql.Rows, s *Selection) error { return rows.Scan(&s.Key, &s.Selected) }

// scanWindow calls forgetPage for each page of one shard.
func (o *Operator) scanWindow(ctx context.Context, f *Forgetting) error {
	if f.Since == 0 {
		return o.scanByKey(ctx, f, lastKey)
	}

	if err := o.scanByKey(ctx, f, lastTimedKey); err != nil {
		return err
	}

	processed := func(tx *store.Tx, after store.Position) ([]store.Position, error) {
		return o.db.Upkeep.ScanExpiredByTime(ctx, tx, o.db.Tables.Ledger, f.Until, after, windowPage)
	}
	if err := o.scanByTime(ctx, f, processed, f.has); err != nil {
		return err
	}

	isLeft := func(e Entry) bool { return f.has(e) && e.ProcessedAt.IsZero() && e.Key.Time().IsZero() }

	for _, l := range []Listing{DeadLetters, Unprocessed} {
		listed := func(tx *store.Tx, after store.Position) ([]store.Position, error) {
			page, err := o.Page(ctx, tx, l, after, windowPage)
			isLater := func(p store.Position) bool { return l == Unprocessed && p.At >= f.Until } // a letter may have died later

			return slices.DeleteFunc(page, isLater), err
		}
		if err := o.scanByTime(ctx, f, listed, isLeft); err != nil {
			return err
		}
	}

	return nil
}

// scanByKey reads the ledger up to a last key.
func (o *Operator) scanByKey(ctx context.Context, f *Forgetting, last identity.Key) error {
	var after identity.Key

	for {
		page, err := store.Query(ctx, o.db, func(tx *store.Tx) ([]Selection, error) {
			return o.ScanWindow(ctx, tx, f.Window, after, last, windowPage)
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

		if err := o.forgetPage(ctx, f, keys, f.has); err != nil || len(page) < windowPage {
			return err
		}
	}
}

// scanByTime reads an index from the window's start on. belongs selects the events of this scan.
func (o *Operator) scanByTime(
	ctx context.Context, f *Forgetting,
	read func(tx *store.Tx, after store.Position) ([]store.Position, error), belongs func(Entry) bool,
) error {
	after := store.Position{At: f.Since}

	for {
		page, err := store.Query(ctx, o.db, func(tx *store.Tx) ([]store.Position, error) { return read(tx, after) })
		if err != nil {
			return err
		}

		if err := o.forgetPage(ctx, f, KeysOf(page), belongs); err != nil || len(page) < windowPage {
			return err
		}

		after = page[len(page)-1]
	}
}

// countOutside counts the unfinished events outside the window that would overtake the replay. An earlier message may wait
// behind an event of the window. A later message matters only if the messages in front of it are deleted.
func (o *Operator) countOutside(ctx context.Context, f *Forgetting) error {
	const brief = true

	count := func(e Entry) bool {
		isEarlier := e.ReceivedAt.Before(f.Since.Time())
		isWaiting := e.IsStored && e.ProcessedAt.IsZero()

		if isWaiting && f.hasNamesOf(e) && !f.has(e) && (isEarlier || f.Unfinished == Delete) {
			f.outside++
		}

		return true
	}

	if err := o.Each(ctx, Unprocessed, store.Position{}, brief, count); err != nil {
		return err
	}

	return o.Each(ctx, BlockingDeadLetters, store.Position{}, brief, count)
}
