package process

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// claimFormer claims an event's former identity, which makes old and new processes wait for each other. It reports whether only an
// old process has recorded the event, and has then set the result. A stored message made this claim when it was stored.
//
// It sets w.ownsFormer if it has written the former record, as a placeholder: see [store.Tx.MarkFormer].
func (t *transaction) claimFormer(ctx context.Context, w *Work) (decided bool, err error) {
	if w.ownsFormer = false; w.Former == nil || w.Claim.IsLeased() {
		return false, nil
	}

	ledger, former := t.p.DB.Ledger, *w.Former

	for range claimTries {
		fresh, err := ledger.Claim(ctx, t.tx, []store.Event{former})
		if err != nil {
			return false, err
		}

		if fresh[former.Key] {
			return false, t.ownFormer(ctx, w)
		}

		if current, err := ledger.Record(ctx, t.tx, w.Key, false); err != nil || current.Known {
			return false, err
		}

		if _, isPlaceholder, err := t.tx.PlaceholderOf(ctx, former.Key); err != nil || isPlaceholder {
			return false, err
		}

		if w.record, err = ledger.Record(ctx, t.tx, former.Key, true); err != nil {
			return false, err
		}

		if w.record.Known {
			return t.followOldRecord(ctx, w)
		}
	}

	return false, errUnreadable
}

// followOldRecord decides about an event that an old process has recorded, unless its stored message is gone.
func (t *transaction) followOldRecord(ctx context.Context, w *Work) (decided bool, err error) {
	if w.record.Processed {
		w.result.State = Duplicate

		return true, nil
	}

	switch orphan, err := t.p.DB.Ledger.ClaimOrphan(ctx, t.tx, w.Former.Key); {
	case err != nil:
		return false, err
	case orphan:
		return false, t.ownFormer(ctx, w)
	default:
		w.result.State = Stored

		return true, nil
	}
}

// ownFormer links both records, so that Erase and Forget find the copy of the outputs that the former record gets.
func (t *transaction) ownFormer(ctx context.Context, w *Work) error {
	w.ownsFormer = true

	if err := t.tx.MarkFormer(ctx, w.Event); err != nil {
		return err
	}

	return t.tx.KeepLink(ctx, w.Key, store.Link{To: w.Former.Key, Relation: store.FormerIdentity})
}

// OwnedFormer returns the former identity under which the event's outputs must also be stored, or nil.
func (w *Work) OwnedFormer() *store.Event {
	if !w.ownsFormer {
		return nil
	}

	return w.Former
}
