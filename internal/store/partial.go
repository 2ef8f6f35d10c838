package store

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// CommitDetector is a dialect whose server lets a handler commit the event's transaction, and with it the claim.
type CommitDetector interface {
	// EnsureStamp sets the Stamp of a transaction whose handler is about to send a statement that may commit.
	EnsureStamp(ctx context.Context, tx *Tx) error
	// MayHaveEnded reports, without a round trip, whether statements that the inbox has not seen may have ended a transaction.
	MayHaveEnded(tx *Tx) bool
	// IsClaimedBy reports whether the transaction with a stamp has committed an event's claim. Any transaction matches "".
	IsClaimedBy(ctx context.Context, tx *Tx, stamp string, key identity.Key) (bool, error)
}
