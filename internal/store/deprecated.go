package store

import (
	"context"
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// DeprecatedStatements is the part of a [Ledger] that exists for the deprecated options. SQLite's engine also calls its
// own LimitLockWait, in ProbeWrites.
type DeprecatedStatements interface {
	// LimitLockWait runs fn with a lock timeout, and then restores the previous timeout.
	LimitLockWait(ctx context.Context, tx *Tx, d time.Duration, fn func() error) error
	// DeleteSteps deletes an event's steps (see [Step]) whose names match a LIKE pattern.
	DeleteSteps(ctx context.Context, tx *Tx, key identity.Key, pattern string) error
	// MarkExhausted records that a dead letter ran out of attempts.
	MarkExhausted(ctx context.Context, tx *Tx, key identity.Key, attempts int) error
}

// LimitClaimWait returns a ledger whose Claim and ClaimBatch fail with [ErrInFlight] after they have waited d for a
// lock.
func LimitClaimWait(ledger Ledger, d time.Duration) Ledger { return limitedLedger{ledger, d} }

type limitedLedger struct {
	Ledger

	timeout time.Duration
}

func (l limitedLedger) Claim(ctx context.Context, tx *Tx, event Event) (bool, error) {
	return limitClaim(ctx, tx, l, func() (bool, error) { return l.Ledger.Claim(ctx, tx, event) })
}

func (l limitedLedger) ClaimBatch(ctx context.Context, tx *Tx, events []Event) (Keys, error) {
	return limitClaim(ctx, tx, l, func() (Keys, error) { return l.Ledger.ClaimBatch(ctx, tx, events) })
}

func limitClaim[T any](ctx context.Context, tx *Tx, l limitedLedger, claim func() (T, error)) (claimed T, err error) {
	err = l.LimitLockWait(ctx, tx, l.timeout, func() (err error) {
		claimed, err = claim()

		return err
	})

	// SQLite reports the timeout as a conflict, which DB.Retry would repeat, so mark it as ErrInFlight here. The caller
	// recognises the timeouts of the other engines by itself.
	if engine := tx.db.Engine; err != nil && engine.OneWriter() && engine.ClassifyError(err) == Conflict {
		err = fmt.Errorf("%w: %w", ErrInFlight, err)
	}

	return claimed, err
}
