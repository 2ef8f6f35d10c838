package process

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// claimFormer claims an event's former identity, which makes old and new processes wait for each other. It reports whether the
// event is on record only under that identity, and has then set the result. A stored message made this claim when it was stored.
func (t *transaction) claimFormer(ctx context.Context, w *Work) (decided bool, err error) {
	if w.Former == nil || w.Lease != nil {
		return false, nil
	}

	ledger, former := t.p.DB.Ledger, *w.Former

	for range claimTries {
		if fresh, err := ledger.Claim(ctx, t.tx, []store.Event{former}); err != nil || fresh[former.Key] {
			return false, err
		}

		if current, err := ledger.Record(ctx, t.tx, w.Key, false); err != nil || current.Known {
			return false, err
		}

		w.record, err = ledger.Record(ctx, t.tx, former.Key, w.MayHaveOutputs)

		switch {
		case err != nil:
			return false, err
		case w.record.Processed:
			w.result.State = Duplicate

			return true, nil
		case w.record.Known:
			if orphan, err := ledger.ClaimOrphan(ctx, t.tx, former.Key); err != nil || orphan {
				return false, err
			}

			w.result.State = Stored

			return true, nil
		}
	}

	return false, errUnreadable
}
