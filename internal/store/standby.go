package store

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Replicator is an engine on which a commit can be visible before a synchronous standby has it: when the commit's wait
// for the standby is cancelled, which the server reports as success, or when the server restarts during that wait.
//
// A failover could lose such a commit, so its message must not be acked yet. confirmCommit protects the transaction
// that has made the commit, and [Tx.ConfirmRecord] protects a duplicate that finds the commit's record.
type Replicator interface {
	// TouchRecord makes the transaction's commit wait until the standby has an event's record and everything before it.
	TouchRecord(ctx context.Context, tx *Tx, key identity.Key) error
	// AwaitStandby waits until the synchronous standby, if there is any, has a transaction that was just committed.
	AwaitStandby(ctx context.Context, tx *Tx) error
}

// stuckCommit is the duration after which a commit is suspect, because an operator or a watchdog may have cancelled it.
const stuckCommit = time.Second

// confirmCommit is called after a successful commit that began at start. It returns an error if the commit's wait for a
// standby may have been cut short, and cannot be made up for.
func (tx *Tx) confirmCommit(ctx context.Context, start time.Time) (err error) {
	replicator, ok := tx.db.Engine.(Replicator)
	if !ok {
		return nil
	}

	// A slow commit may have been cancelled, so wait for the standby again. That wait can be cancelled too, so repeat
	// it until a wait is short. The limit doubles, so that a standby which is merely slow passes.
	for limit := stuckCommit; err == nil && ctx.Err() == nil && time.Since(start) > limit; limit *= 2 {
		start = time.Now()
		err = replicator.AwaitStandby(ctx, tx)
	}

	err = cmp.Or(ctx.Err(), err)
	if err != nil {
		return fmt.Errorf("the commit was interrupted, and a synchronous standby may not have it: %w", err)
	}

	return nil
}

// ConfirmRecord is called before the ack of an event that the transaction has found on record. If [Tx].Replicated is
// set, the record may be missing on the standby. ConfirmRecord then makes this transaction's commit wait until the
// standby has the record, so the caller must commit before it acks.
func (tx *Tx) ConfirmRecord(ctx context.Context, key identity.Key) error {
	if replicator, ok := tx.db.Engine.(Replicator); ok && tx.Replicated {
		return replicator.TouchRecord(ctx, tx, key)
	}

	return nil
}
