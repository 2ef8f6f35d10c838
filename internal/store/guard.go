package store

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Guard protects the claims of a transaction on a server that can end the transaction unnoticed, and then commits each
// later statement by itself. The engine sets it as [Tx].Guard.
//
// Engaging a guard costs round trips, so it stays disengaged while the inbox sees every statement succeed. The caller
// of its methods has exclusive use of the connection, and must roll back after an error.
type Guard interface {
	// Admit is called before each statement of a handler. mayEndTx says that the statement could end the transaction
	// without failing, which engages the guard.
	Admit(ctx context.Context, mayEndTx bool) error
	// Engage turns the guard on. It is called after a failed statement, and before statements that the inbox does not
	// see. Further calls do nothing.
	Engage(ctx context.Context) error
	// Suspend is called after Admit for a statement that may commit. Such a commit then leaves the event unprocessed.
	// mayBeUndone says that a savepoint was used since the last call.
	Suspend(ctx context.Context, claimed identity.Key, mayBeUndone bool) error
	// HasSuspended reports whether Suspend has had an effect.
	HasSuspended() bool
	// Resume records a suspended event as processed again, in tx. That may be another transaction than the guard's.
	Resume(ctx context.Context, tx *Tx, claimed identity.Key) error
	// IsEngaged reports whether the guard is on. It is safe for concurrent use.
	IsEngaged() bool
}

// CommitDetector is implemented by engines on which a handler's statement can commit the transaction, including the
// claim.
type CommitDetector interface {
	// EnsureStamp sets tx.Stamp, which identifies the transaction, before a handler sends a statement that may commit.
	EnsureStamp(ctx context.Context, tx *Tx) error
	// MayHaveEnded reports, without a round trip, whether a statement that the inbox has not seen may have ended tx.
	MayHaveEnded(tx *Tx) bool
	// IsClaimedBy reports whether the transaction with this stamp has committed an event's claim. On PostgreSQL, the
	// stamp may be empty because EnsureStamp has not run, and then matches any transaction. MySQL stamps every claim,
	// and compares the stamps exactly.
	IsClaimedBy(ctx context.Context, tx *Tx, stamp string, key identity.Key) (bool, error)
}
