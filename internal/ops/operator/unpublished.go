package operator

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// unpublished is a row with the outputs of a processed event (the messages that its handler has published or returned)
// whose publishing has failed or is overdue. This file lets operators list, count and discard such outputs.
type unpublished struct {
	store.Waiting

	age time.Duration // on the database's clock
}

// selectUnpublished returns the rows whose publishing has failed or is overdue. Waiting alone means nothing, since
// every row waits for a moment after its commit.
func (o *Operator) selectUnpublished(
	ctx context.Context, tx *store.Tx, rows []store.Waiting,
) (found []unpublished, err error) {
	if len(rows) == 0 {
		return nil, nil
	}

	now, err := o.db.Upkeep.Clock(ctx, tx)
	if err != nil {
		return nil, err
	}

	for _, w := range rows {
		if age := max(now.Time().Sub(w.Since.Time()), 0); w.LastError != "" || age >= o.db.Timing.Resend {
			found = append(found, unpublished{w, age})
		}
	}

	return found, nil
}

// addUnpublished completes the entries of events with unpublished outputs. It costs no statement if no event is
// processed.
func (o *Operator) addUnpublished(ctx context.Context, tx *store.Tx, entries []Entry) error {
	keys, byKey := selectEntries(entries, func(e Entry) bool { return !e.ProcessedAt.IsZero() })
	if len(keys) == 0 {
		return nil
	}

	rows, err := o.db.Ledger.FindWaitingOutputs(ctx, tx, keys)
	if err != nil {
		return err
	}

	found, err := o.selectUnpublished(ctx, tx, rows)
	for _, u := range found {
		e := byKey[u.Key]
		e.UnpublishedSince = u.Since.Time()
		e.LastError = cmp.Or(e.LastError, u.LastError)
		e.outputsStamp = u.Stamp
	}

	return err
}

// pageOfWaiting returns the next page of [WaitingOutputs], the only listing that [Statements.Page] does not support.
func (o *Operator) pageOfWaiting(
	ctx context.Context, tx *store.Tx, after store.Position, limit int,
) ([]store.Position, error) {
	rows, err := o.db.Ledger.WaitingOutputs(ctx, tx, after, limit)

	page := make([]store.Position, len(rows))
	for i, w := range rows {
		page[i] = w.Position()
	}

	return page, err
}

// UnpublishedStats has the fields of inbox.UnpublishedStats, which documents them.
type UnpublishedStats struct {
	Consumer  string
	Events    int64
	Oldest    time.Duration
	LastError string
	AtLeast   bool
}

// maxCountedUnpublished limits the rows that a count reads on each shard. Each row costs two lookups.
const maxCountedUnpublished = 2_000

// CountUnpublished counts the events with unpublished outputs, and returns their consumers ordered by name.
func (o *Operator) CountUnpublished(ctx context.Context) ([]UnpublishedStats, error) {
	atLeast := false

	found, err := store.Gather(ctx, o.db, func(tx *store.Tx) ([]unpublished, error) {
		rows, err := o.db.Ledger.WaitingOutputs(ctx, tx, store.Position{}, maxCountedUnpublished)
		if err != nil {
			return nil, err
		}

		atLeast = atLeast || len(rows) == maxCountedUnpublished

		return o.selectUnpublished(ctx, tx, rows)
	})
	if err != nil {
		return nil, err
	}

	// Sort the oldest first, so that each consumer reports the error of its oldest event that has one.
	slices.SortStableFunc(found, func(a, b unpublished) int { return cmp.Compare(a.Since, b.Since) })

	sums := make(map[string]UnpublishedStats)

	for _, u := range found {
		sum := sums[u.Event.Consumer]
		sums[u.Event.Consumer] = UnpublishedStats{
			Consumer: u.Event.Consumer, Events: sum.Events + 1, Oldest: max(sum.Oldest, u.age),
			LastError: cmp.Or(sum.LastError, u.LastError), AtLeast: atLeast,
		}
	}

	byConsumer := func(a, b UnpublishedStats) int { return cmp.Compare(a.Consumer, b.Consumer) }

	return slices.SortedFunc(maps.Values(sums), byConsumer), nil
}

// discardUnpublished gives up the unpublished outputs of events, and returns the number of these events. A stored
// message that only waits to publish the outputs is deleted too. If a worker has that message, the event is skipped.
// The role needs access to the outputs only if one of the events is processed.
func (o *Operator) discardUnpublished(
	ctx context.Context, c *queue.Change, keys []identity.Key, d Decision,
) (int, error) {
	entries, locked, err := o.lockEntries(ctx, c, keys, withoutMessages)
	if err != nil {
		return 0, err
	}

	if err := o.addUnpublished(ctx, c.Tx, entries); err != nil {
		return 0, err
	}

	entries = slices.DeleteFunc(entries, func(e Entry) bool {
		return e.UnpublishedSince.IsZero() || e.isInUse(locked)
	})
	if len(entries) == 0 {
		return 0, nil
	}

	if err := schema.For(o.db).CheckPolicies(ctx, c.Tx, droppingOutputs); err != nil {
		return 0, err
	}

	if stored, _ := selectEntries(entries, func(e Entry) bool { return e.IsStored }); len(stored) > 0 {
		if err := c.Abandon(ctx, stored); err != nil {
			return 0, err
		}
	}

	if err := o.deleteOutputs(ctx, c.Tx, entries); err != nil {
		return 0, err
	}

	return len(entries), o.recordResolutions(ctx, c.Tx, entries, wire.Discarded, d)
}

// deleteOutputs deletes the events' outputs, and also their copies under former identities (see
// inbox.WithFormerIdentity). A process that still uses a former identity would publish such a copy on a redelivery. A
// copy has the same stamp as its original, see [store.OutputsID].
func (o *Operator) deleteOutputs(ctx context.Context, tx *store.Tx, entries []Entry) error {
	var rows []store.OutputsID

	for _, e := range entries {
		links, err := tx.ReadLinks(ctx, e.Key)
		if err != nil {
			return err
		}

		rows = append(rows, store.OutputsID{Key: e.Key, Stamp: e.outputsStamp})

		for _, l := range links {
			if l.Relation == store.FormerIdentity {
				rows = append(rows, store.OutputsID{Key: l.To, Stamp: e.outputsStamp})
			}
		}
	}

	// Lock the rows in the same order as the relay, to prevent deadlocks.
	slices.SortFunc(rows, func(a, b store.OutputsID) int { return a.Key.Compare(b.Key) })

	return o.db.Ledger.DeleteOutputs(ctx, tx, rows)
}
