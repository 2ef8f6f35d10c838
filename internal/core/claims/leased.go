package claims

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Leased claims the event of a stored message, provided that this worker still has the message's lease.
type Leased struct {
	process.Insert // embedded for its empty Prepare method

	Token store.Token
	// Ordered is set if the message has an ordering key. Its completion must make the key's next message due, so the
	// handler's transaction cannot simply delete it.
	Ordered bool
}

// Claim implements [process.Claimer]. Normally the first statement claims the event. If it does not, either the lease
// is lost, or the event's record is no longer as it was when the message was stored. The further steps find out which.
func (l Leased) Claim(ctx context.Context, m *process.Member) (attempt.Outcome, error) {
	ledger := m.DB().Ledger
	event := m.Call.Event
	tokens := []store.Token{l.Token}

	m.BeforeCommit = func(ctx context.Context) error {
		if !l.IsFinishedBy(m) {
			return nil
		}

		return DeleteMessages(ctx, []*process.Member{m})
	}

	for range process.ClaimTries {
		fresh, err := ledger.ClaimLeased(ctx, m.StoreTx(), tokens)
		if err != nil || fresh[event.Key] {
			return attempt.Claimed, err
		}

		owned, err := ledger.Owned(ctx, m.StoreTx(), tokens)
		if err != nil || !owned[event.Key] {
			return attempt.Unclaimed, errors.Join(err, store.ErrLeaseLost)
		}

		outcome, err := m.LookUp(ctx, event.Key)
		switch {
		case err != nil || outcome == attempt.Duplicate:
			return outcome, err
		case outcome == attempt.Stored:
			return m.ClaimOrphan(ctx, event.Key)
		}

		// The record was purged while the message was stored, so the event is new.
		inserted, err := m.InsertRecord(ctx, event)
		if err != nil || inserted {
			return attempt.Claimed, err
		}
	}

	return attempt.Unclaimed, process.ErrUnreadable
}

// IsFinishedBy reports whether the commit of m leaves nothing to do for the stored message.
func (l Leased) IsFinishedBy(m *process.Member) bool { return !l.Ordered && !m.Publishes() }

// DeleteMessages deletes the finished messages of some members of one transaction, which saves a transaction after the
// ack.
func DeleteMessages(ctx context.Context, finished []*process.Member) error {
	first := finished[0]
	t := first.Transaction()

	keys := make([]identity.Key, len(finished))
	for i, m := range finished {
		keys[i] = m.Call.Event.Key
	}

	// End the spare savepoint (see [store.SpareKeeper]) first. The claim has locked these rows outside that savepoint,
	// and deleting them inside it can cost more.
	err := t.Session.ReleaseSpare()
	if err == nil {
		err = first.DB().Ledger.DeleteMessages(ctx, t.Store, keys)
	}

	if err != nil {
		return first.Call.Wrap(ctx, "completing", err)
	}

	// Tell the attempts of the deletion before the commit. After the commit, a renewal of the lease does not find the
	// message, and must not take that for a lost lease.
	for _, m := range finished {
		if err := m.Call.BeginDeletion(); err != nil {
			return m.Call.Wrap(ctx, "completing", err)
		}

		t.OnFailure(m.Call.UndoDeletion)
	}

	return nil
}

// foreignLease claims an event that an inbox with another connection pool has dispatched. If both inboxes use the same
// tables, the stored message that the claim finds is the message that is being handled.
type foreignLease struct {
	process.Insert // embedded for its empty Prepare method

	token store.Token
}

// Claim implements [process.Claimer].
func (f foreignLease) Claim(ctx context.Context, m *process.Member) (attempt.Outcome, error) {
	outcome, err := m.InsertOrLookUp(ctx)
	if err != nil || outcome != attempt.Stored {
		return outcome, err
	}

	fresh, err := m.DB().Ledger.ClaimLeased(ctx, m.StoreTx(), []store.Token{f.token})
	if fresh[m.Call.Event.Key] {
		return attempt.Claimed, err
	}

	return attempt.Stored, err
}
