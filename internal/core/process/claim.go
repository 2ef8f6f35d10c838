package process

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// claim claims the events that are new, and finds out about the others. It waits for other transactions that have claimed
// an event and not ended yet.
func (t *transaction) claim(ctx context.Context) (err error) {
	defer func() { t.steps.StepEnded(StepClaim, t.steps.begun, err) }()

	if t.tx.Batch {
		return t.claimAll(ctx)
	}

	w := t.works[0]

	err = t.claimOne(ctx, w)
	if err != nil && t.p.DB.Engine.ClassifyError(err) == store.Locked {
		err = fmt.Errorf("%w: %w", store.ErrInFlight, err)
	}

	if err != nil {
		return w.Wrap(ctx, "claiming", err)
	}

	return nil
}

// claimTries allows for the record of a duplicate being purged before it is read.
const claimTries = 3

var errUnreadable = errors.New("its row exists but cannot be read: is there a row-level security policy on the table, or has its shard key changed?")

func (t *transaction) claimOne(ctx context.Context, w *Work) error {
	if w.ownsFormer = false; w.Former != nil && !w.Claim.IsLeased() { // a stored message claimed both when it was stored
		return t.claimWithFormer(ctx, w)
	}

	return t.claimCurrent(ctx, w)
}

// claimCurrent claims an event under its current identity, or reads its record.
func (t *transaction) claimCurrent(ctx context.Context, w *Work) error {
	for range claimTries {
		fresh, err := t.claimNew(ctx, []*Work{w})
		if err != nil {
			return err
		}

		if fresh[w.Key] {
			w.result.State = claimed

			return nil
		}

		if w.Claim.IsLeased() {
			if owned, err := t.p.DB.Ledger.Owned(ctx, t.tx, []store.Token{w.Claim.Token}); err != nil || !owned[w.Key] {
				return errors.Join(err, store.ErrLeaseLost)
			}
		}

		w.record, err = t.p.DB.Ledger.Record(ctx, t.tx, w.Key, true)

		switch {
		case err != nil:
			return err
		case w.record.Processed:
			w.result.State = Duplicate

			return nil
		case w.Claim.UnlessHeld != 0: // or the event is stored already, which storing it finds out
			w.result = Result{State: Held, Err: ErrHeld}

			return nil
		case w.record.Known:
			return t.claimStored(ctx, w)
		case w.Claim.IsLeased(): // its record was purged while the message was stored, so it is new
			fresh, err = t.p.DB.Ledger.Claim(ctx, t.tx, []store.Event{w.Event})
			if err != nil {
				return err
			}

			if fresh[w.Key] {
				w.result.State = claimed

				return nil
			}
		}
	}

	return errUnreadable
}

// claimNew writes the rows of new events, and completes stored messages under their leases. It returns the keys of
// those that were neither processed nor lost. For one event it is one statement.
func (t *transaction) claimNew(ctx context.Context, works []*Work) (fresh store.Keys, err error) {
	var (
		events []store.Event
		tokens []store.Token
	)

	for _, w := range works {
		if !w.Claim.IsLeased() {
			events = t.holds.appendClaimable(events, w)
		} else {
			tokens = append(tokens, w.Claim.Token)
		}
	}

	if len(tokens) > 0 {
		fresh, err = t.p.DB.Ledger.ClaimLeased(ctx, t.tx, tokens)
	}

	if err != nil || len(events) == 0 {
		return fresh, err
	}

	inserted, err := t.p.DB.Ledger.Claim(ctx, t.tx, events)
	if err == nil {
		maps.Copy(inserted, fresh)
	}

	return inserted, err
}

// claimStored decides about an event that is stored and unfinished: the queue will handle it. Only if its message is gone,
// nobody else would.
func (t *transaction) claimStored(ctx context.Context, w *Work) (err error) {
	var isClaimed bool

	if w.OtherInboxClaim.IsLeased() {
		var fresh store.Keys

		fresh, err = t.p.DB.Ledger.ClaimLeased(ctx, t.tx, []store.Token{w.OtherInboxClaim.Token})
		isClaimed = fresh[w.Key]
	} else {
		isClaimed, err = t.p.DB.Ledger.ClaimOrphan(ctx, t.tx, w.Key)
	}

	w.result.State = Stored
	if isClaimed {
		w.result.State = claimed
	}

	return err
}

// claimAll claims the events of a batch. Those that are neither new nor duplicates are held, or remain unclaimed, to be
// processed alone.
func (t *transaction) claimAll(ctx context.Context) error {
	byKey := slices.Clone(t.works) // all who claim several events use this order, and so never deadlock
	slices.SortFunc(byKey, func(a, b *Work) int { return a.Key.Compare(b.Key) })

	fresh, err := t.claimNew(ctx, byKey)
	if err != nil {
		return err
	}

	var others []identity.Key

	for _, w := range byKey {
		if fresh[w.Key] {
			w.result.State = claimed
		} else if !w.Claim.IsLeased() {
			others = append(others, w.Key)
		}
	}

	if len(others) == 0 {
		return nil
	}

	duplicates, err := t.p.DB.Ledger.Duplicates(ctx, t.tx, others)
	if err != nil {
		return err
	}

	for _, w := range byKey {
		if record, ok := duplicates[w.Key]; ok {
			w.record, w.result.State = record, Duplicate
		}
	}

	markHeld(byKey)

	return nil
}

// confirmDuplicates ends a transaction that has claimed nothing. With synchronous replication, the records that it has found may
// exist only on the primary, so it waits for the standby before their messages are acked.
func (t *transaction) confirmDuplicates(ctx context.Context, progress progress) error {
	if !t.tx.Replicated {
		return nil
	}

	if err := progress.beforeCommit(); err != nil {
		return err
	}

	w := t.works[0]

	err := t.tx.ConfirmRecord(ctx, w.Key)
	if err == nil {
		err = t.tx.Commit(ctx)
	}

	if err != nil {
		return w.Wrap(ctx, "waiting for the replication of", err)
	}

	return nil
}
