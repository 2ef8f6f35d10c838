package inbox

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/ops/registry"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Import records events as processed without handling them, for migrating from another inbox. It returns how many were
// new. Events that are already recorded remain unchanged, including stored messages and dead letters. The retention of
// an imported event starts now. Import only finished events, because every imported event is skipped.
//
// Consumer, Source and ID must be exactly what a delivery would have; by default the source is the topic. Time is used
// only with [WithEventTime]. An event without a consumer or an id stops the import with [ErrNoConsumer] or
// [ErrNoEventID], and an error from events also stops it. Import logs an error for each mismatch or doubt that
// [Inbox.CheckImport] would find, but still imports the events, so call CheckImport first.
//
// Import commits 1,000 events at a time and uses constant memory. Consumers may run meanwhile, and it can be repeated
// after an error. If events reads from the same database, the pool needs a second connection, and SQLite needs WAL
// mode.
func (ib *Inbox) Import(ctx context.Context, events iter.Seq2[Event, error]) (imported int64, err error) {
	const batchSize = 1000

	check, err := ib.beginImport(ctx, "Import", events)
	if err != nil {
		return 0, err
	}
	defer ib.logFindings(check)

	var batch []store.Event

	flush := func() error {
		n, err := operator.For(ib.db).Import(ctx, batch)
		if err != nil {
			return fmt.Errorf("inbox: importing into %s: %w", ib.tables.Ledger, err)
		}

		imported += n
		batch = batch[:0]

		return nil
	}

	for ev, err := range ib.asImported(events, check) {
		if err != nil {
			return imported, err
		}

		batch = append(batch, ev.withKey())
		if len(batch) == batchSize {
			if err := flush(); err != nil {
				return imported, err
			}
		}
	}

	err = flush()

	return imported, err
}

// ImportCheck is the result of [Inbox.CheckImport]. Each mismatch and doubt is a sentence that names its cause.
type ImportCheck struct {
	// Events is the number of events.
	Events int64
	// First has the first five events, as Import would record them.
	First []Event
	// Mismatches contradict what a consumer has recorded, or show the traces of an export, such as quotes around an id.
	// The consumer would probably handle these events again.
	Mismatches []string
	// Doubts can also arise for a correct import, for example if a consumer has not run yet or has several sources.
	Doubts []string
}

// CheckImport reads events as [Inbox.Import] does, but writes nothing. It compares them with what the database has on
// their consumers: the name, the topic, the identity options, and the source and the spelling of the id in a recent
// event. A process records this information two seconds after a consumer's first message. If a consumer uses
// [WithKnownProducers], both methods convert its UUIDs to lower case.
func (ib *Inbox) CheckImport(ctx context.Context, events iter.Seq2[Event, error]) (ImportCheck, error) {
	const shown = 5

	check, err := ib.beginImport(ctx, "CheckImport", events)
	if err != nil {
		return ImportCheck{}, err
	}

	var result ImportCheck

	for ev, err := range ib.asImported(events, check) {
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return ImportCheck{}, err
		}

		result.Events++
		if result.Events <= shown {
			result.First = append(result.First, ev)
		}
	}

	for _, f := range check.Findings() {
		if f.Certainty == registry.Mismatch {
			result.Mismatches = append(result.Mismatches, f.Text)
		} else {
			result.Doubts = append(result.Doubts, f.Text)
		}
	}

	return result, nil
}

func (ib *Inbox) beginImport(
	ctx context.Context, method string, events iter.Seq2[Event, error],
) (*registry.ImportCheck, error) {
	if events == nil {
		return nil, fmt.Errorf("inbox: %s: events is nil", method)
	}

	if ib.db.IsSharded() {
		return nil, errShardedImport
	}

	check, err := ib.registry.CheckImport(ctx)
	if err != nil {
		return nil, fmt.Errorf("inbox: reading the consumers of %s: %w", ib.tables.Ledger, err)
	}

	return check, nil
}

// asImported yields the events with the identities that their deliveries would get, up to the first error.
func (ib *Inbox) asImported(events iter.Seq2[Event, error], check *registry.ImportCheck) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		var read int64

		for ev, err := range events {
			read++

			if err == nil {
				err = ev.validate()
			}
			if err != nil {
				yield(Event{}, fmt.Errorf("inbox: importing event number %d: %w", read, err))

				return
			}

			// Add also converts the id to lower case if it is a UUID and its consumer uses WithKnownProducers.
			imported := check.Add(identity.Event(ib.asDelivered(ev)))
			if !yield(Event(imported), nil) {
				return
			}
		}
	}
}

// logFindings logs the mismatches and doubts of an import. It omits the checks that need a recorded message, because a
// service may import its ids before its first message.
func (ib *Inbox) logFindings(check *registry.ImportCheck) {
	for _, f := range check.Findings() {
		if f.Certainty != registry.Unchecked {
			ib.advice.WarnAlways(advice.MismatchedImport, errors.New(f.Text), nil)
		}
	}
}

// asDelivered returns the identity that a delivery of the event would get.
func (c *config) asDelivered(ev Event) Event {
	idTime, idHasTime := identity.TimeOf(ev.ID)

	switch {
	case idHasTime:
		ev.Time = idTime
	case c.eventTime == nil: // the given time counts only with WithEventTime
		ev.Time = time.Time{}
	}

	ev.ID = c.normalizeID(ev.ID)

	return ev
}

// CopyProcessed copies the records of processed events, with their outputs and [Once] results, to an inbox in another
// database, which may use a different [Dialect]. Services may keep running during the copy. The call can be repeated,
// and skips events that the destination already has. If progress is not nil, it is called with the number of events
// copied so far.
//
// Outputs that wait to be published also wait in the destination, whose [Inbox.Run] sends them. If the source also
// publishes them after the copy, they go out twice, with the same UUIDs.
//
// Both inboxes must be migrated (see [Inbox.Migrate]), and the destination must have no unfinished events.
func (ib *Inbox) CopyProcessed(ctx context.Context, to *Inbox, progress func(events int64)) error {
	if ib.db.IsSharded() || to.db.IsSharded() {
		return errShardedCopy
	}

	if progress == nil {
		progress = func(int64) {}
	}

	if err := operator.For(ib.db).CopyProcessed(ctx, to.db, progress); err != nil {
		return fmt.Errorf("inbox: copying processed events: %w", err)
	}

	return nil
}

// CopyUnfinished copies the data that [Inbox.CopyProcessed] omits: waiting events and dead letters with their messages,
// and the list of paused consumers. It returns the number of events copied. If it fails, nothing is copied.
//
// Before calling it, stop all services that use the inbox and run CopyProcessed once more. Otherwise the copy misses
// their later work, and messages are handled in both databases. CopyUnfinished returns an error if a lease is still
// active.
func (ib *Inbox) CopyUnfinished(ctx context.Context, to *Inbox) (events int64, err error) {
	if ib.db.IsSharded() || to.db.IsSharded() {
		return 0, errShardedCopy
	}

	events, err = operator.For(ib.db).CopyUnfinished(ctx, to.db)
	if err != nil {
		return 0, fmt.Errorf("inbox: copying unfinished events: %w", err)
	}

	return events, nil
}

var (
	errShardedImport = errors.New("inbox: Import does not work with WithShardKey, " +
		"because an event without its message has no shard key")
	errShardedCopy = errors.New("inbox: copying does not work with WithShardKey: " +
		"move the tables with Vitess's MoveTables or Reshard")
)
