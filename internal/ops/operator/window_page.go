package operator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

const (
	// lockPatience is how long a page waits for records that other transactions have locked.
	lockPatience = 30 * time.Second
	lockPause    = 50 * time.Millisecond
)

// windowEvent is an event of a window, with the facts that decide about it.
type windowEvent struct {
	Entry

	links                   []store.Link
	isUnpublished, isLeased bool
	isEdited, hasResults    bool
}

// fate is what becomes of an event of a window.
type fate uint8

const (
	forgotten fate = iota
	ignored        // not counted
	keptDead
	keptUnpublished
	keptStored
	keptResolved
	keptEdited
)

// fate keeps the events about which an operator has decided, because the topic does not know of that decision.
func (e windowEvent) fate(unfinished Choice) fate {
	isPlaceholder := slices.ContainsFunc(e.links, func(l store.Link) bool { return l.Relation == store.CurrentIdentity })
	isUnprocessed := e.ProcessedAt.IsZero()

	switch {
	case isPlaceholder: // it goes with its event
		return ignored
	case isUnprocessed && !e.IsStored: // the replay runs it anyway
		return ignored
	case !isUnprocessed && (e.isUnpublished || e.IsStored):
		return keptUnpublished
	case e.State == stateDead && !e.Blocking:
		return keptDead
	case isUnprocessed && (unfinished != Delete || e.isLeased || e.isEdited):
		return keptStored
	case e.Erasure != nil, e.Resolution != nil && !e.Resolution.Handled:
		return keptResolved
	case e.isEdited:
		return keptEdited
	default:
		return forgotten
	}
}

// note counts an event, except in f.Events, and calls the callbacks.
func (f *Forgetting) note(e windowEvent) {
	mayBeForgotten := e.fate(f.Unfinished) == forgotten || f.Unfinished == NoChoice && e.fate(Delete) == forgotten
	if e.hasResults && mayBeForgotten { // so that one count asks both questions
		f.WithResults++
	}

	switch e.fate(f.Unfinished) {
	case forgotten:
		f.Selected(e.Entry)
	case keptDead:
		f.Dead++
	case keptUnpublished:
		f.Unpublished++
	case keptStored:
		f.Stored++
	case keptResolved:
		f.Resolved++
	case keptEdited:
		f.Edited++
		f.KeptEdit(e.Entry)
	}
}

// forgetPage forgets or counts those of the keys that belong to a scan. The deletion skips a locked record, as of a duplicate
// in flight, because waiting would keep the other records locked. So forgetPage repeats it until no such record is left.
func (o *Operator) forgetPage(ctx context.Context, f *Forgetting, keys []identity.Key, belongs func(Entry) bool) error {
	defer f.Progress()

	isFirstTry := true

	for began := time.Now(); len(keys) > 0; timing.Sleep(ctx, lockPause) {
		if time.Since(began) > lockPatience {
			return fmt.Errorf("another transaction keeps the record with key %s locked", keys[0])
		}

		start := time.Now()

		events, n, err := o.forgetOnce(ctx, f, keys, belongs)
		if err != nil {
			return err
		}

		f.Events += n
		keys = nil

		for _, e := range events {
			if isFirstTry {
				f.note(e)
			}

			if e.fate(f.Unfinished) == forgotten {
				keys = append(keys, e.Key)
			}
		}

		if !f.CountOnly {
			timing.Sleep(ctx, time.Since(start)) // leaves half of the time to the consumers, and SQLite's lock too
		}

		if n == int64(len(keys)) {
			break
		}

		isFirstTry = false
	}

	return nil
}

// forgetOnce is one transaction of forgetPage. It returns the page's events, and how many of them it has forgotten.
func (o *Operator) forgetOnce(
	ctx context.Context, f *Forgetting, keys []identity.Key, belongs func(Entry) bool,
) (events []windowEvent, n int64, err error) {
	// c is nil unless the transaction may delete stored messages.
	forget := func(tx *store.Tx, c *queue.Change) (err error) {
		if events, err = o.readWindowEvents(ctx, tx, c, keys, belongs); err != nil {
			return err
		}

		selected := slices.DeleteFunc(slices.Clone(events), func(e windowEvent) bool { return e.fate(f.Unfinished) != forgotten })
		n = int64(len(selected))

		if !f.CountOnly && n > 0 {
			n, err = o.deleteEvents(ctx, tx, c, selected, f.Results)
		}

		return err
	}

	switch {
	case f.CountOnly:
		err = o.db.Read(ctx, func(tx *store.Tx) error { return forget(tx, nil) })
	case f.Unfinished == Delete:
		_, err = o.changeMessages(ctx, keys, abandoning, func(c *queue.Change) (int, error) { return 0, forget(c.Tx, c) })
	default:
		err = o.db.Write(ctx, func(tx *store.Tx) error { return forget(tx, nil) })
	}

	return events, n, err
}

// readWindowEvents reads no message and no result. If c is not nil, it locks the stored messages.
func (o *Operator) readWindowEvents(
	ctx context.Context, tx *store.Tx, c *queue.Change, keys []identity.Key, belongs func(Entry) bool,
) (events []windowEvent, err error) {
	var (
		entries []Entry
		locked  store.Keys
	)

	if c == nil {
		entries, err = o.plainEntriesOf(ctx, tx, keys, withoutMessages)
	} else {
		entries, locked, err = o.lockEntries(ctx, c, keys, withoutMessages)
	}

	entries = slices.DeleteFunc(entries, func(e Entry) bool { return !belongs(e) })
	if err != nil || len(entries) == 0 {
		return nil, err
	}

	if err := o.AddResolutions(ctx, tx, entries); err != nil {
		return nil, err
	}

	keys = KeysOfEntries(entries)

	links, err := o.linksFrom(ctx, tx, keys)
	if err != nil {
		return nil, err
	}

	events = make([]windowEvent, len(entries))
	byKey := make(map[identity.Key]*windowEvent, len(entries))

	for i, e := range entries {
		events[i] = windowEvent{Entry: e, links: links[e.Key], isLeased: e.State == stateLeased || c != nil && e.isInUse(locked)}
		byKey[e.Key] = &events[i]
	}

	waiting, err := o.db.Ledger.FindWaitingOutputs(ctx, tx, keys)
	if err != nil {
		return nil, err
	}

	for _, row := range waiting {
		byKey[row.Key].isUnpublished = true
	}

	steps, err := o.StepNames(ctx, tx, keys)

	for _, s := range steps {
		e := byKey[s.Key]
		e.isEdited = e.isEdited || s.Name == OriginalStep
		e.hasResults = e.hasResults || !IsInternal(s.Step)
	}

	return events, err
}

// deleteEvents deletes events with their placeholders, and returns the number of the events.
func (o *Operator) deleteEvents(
	ctx context.Context, tx *store.Tx, c *queue.Change, events []windowEvent, results Choice,
) (n int64, err error) {
	var stored, placeholders, withSteps, withoutSteps []identity.Key

	for _, e := range events {
		own, err := placeholdersAmong(ctx, tx, e.Key, e.links)
		if err != nil {
			return 0, err
		}

		placeholders = append(placeholders, own...)

		if e.IsStored {
			stored = append(stored, e.Key)
		}

		if e.hasResults && results != Delete {
			withoutSteps = append(withoutSteps, e.Key)
		} else {
			withSteps = append(withSteps, e.Key)
		}
	}

	if len(stored) > 0 { // the events then count as processed, as the purge needs
		if err := c.Abandon(ctx, stored); err != nil {
			return 0, err
		}
	}

	purge := func(keys []identity.Key, steps bool) (purged int64) {
		if err == nil && len(keys) > 0 {
			purged, err = o.db.Upkeep.Purge(ctx, tx, keys, store.Never, steps)
		}

		return purged
	}

	purge(placeholders, store.WithSteps)
	n = purge(withSteps, store.WithSteps) + purge(withoutSteps, store.WithoutSteps)

	return n, err
}
