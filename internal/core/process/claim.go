package process

import (
	"context"
	"errors"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Claimer is a way to claim the only event of a transaction. A batch claims its events by itself.
type Claimer interface {
	// Prepare is called before each transaction begins.
	Prepare(ctx context.Context) error
	// Claim returns Claimed if the handler is to run, and otherwise Duplicate, Stored or Occupied. The outcome means
	// nothing after an error.
	Claim(ctx context.Context, m *Member) (attempt.Outcome, error)
}

// ClaimTries limits how often a claim is repeated because the record that it has met was purged before it could be
// read.
const ClaimTries = 3

// ErrUnreadable is returned when the tries are used up.
var ErrUnreadable = errors.New("its row exists but cannot be read: is there a row-level security policy on the " +
	"table, or has its shard key changed?")

// ErrClaimAgain is a [Claimer]'s request to roll back and to claim in a new transaction. It is no failure, and is not
// reported. The claimer must first replace the call's Claimer with a claimer that will not make the same request again.
var ErrClaimAgain = errors.New("the claim needs a new transaction")

// InsertRecord records an event as processed, and returns false if the event already has a record.
func (m *Member) InsertRecord(ctx context.Context, ev store.Event) (inserted bool, err error) {
	return m.DB().Ledger.Claim(ctx, m.StoreTx(), ev)
}

// LookUp reads a record into m.Record. It returns Duplicate if the event is processed, Stored if it is not, and
// Unclaimed if it has no record.
func (m *Member) LookUp(ctx context.Context, key identity.Key) (outcome attempt.Outcome, err error) {
	m.Record, err = m.DB().Ledger.Record(ctx, m.StoreTx(), key, store.WithOutputs)
	switch {
	case err != nil || !m.Record.Known:
		return attempt.Unclaimed, err
	case m.Record.Processed:
		return attempt.Duplicate, nil
	default:
		return attempt.Stored, nil
	}
}

// ClaimOrphan claims an unprocessed event whose stored message is gone, because no worker would handle it. It returns
// Stored if the message exists.
func (m *Member) ClaimOrphan(ctx context.Context, key identity.Key) (attempt.Outcome, error) {
	claimed, err := m.DB().Ledger.ClaimOrphan(ctx, m.StoreTx(), key)
	if err != nil || !claimed {
		return attempt.Stored, err
	}

	return attempt.Claimed, nil
}

// ConfirmDuplicates finishes a transaction that has claimed nothing. With synchronous replication, the records that it
// has found may exist only on the primary, so it waits for the standby before their messages are acked.
func (t *Transaction) ConfirmDuplicates(ctx context.Context) error {
	if !t.Store.Replicated {
		return nil
	}

	first := t.first.Call

	err := t.Store.ConfirmRecord(ctx, first.Event.Key)
	if err == nil {
		err = t.Store.Commit(ctx)
	}

	if err != nil {
		return first.Wrap(ctx, "waiting for the replication of", err)
	}

	return nil
}
