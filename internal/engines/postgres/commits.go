package postgres

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A handler's own SQL can commit the transaction, and the claim with it. These methods let the inbox find out whether
// that has happened; see [store.CommitDetector].

var _ store.CommitDetector = Engine{}

// EnsureStamp sets tx.Stamp to the transaction's id, so that IsClaimedBy can later tell whether a handler's own SQL has
// committed the claim. In a batch, the claim has already set the stamp.
func (Engine) EnsureStamp(ctx context.Context, tx *store.Tx) (err error) {
	if tx.Stamp == "" {
		tx.Stamp, err = store.Get[string](ctx, tx, `SELECT txid_current()::text`)
	}

	return err
}

// MayHaveEnded reports whether the server's last answer showed no open transaction.
func (Engine) MayHaveEnded(tx *store.Tx) bool {
	status, _ := readStatus(tx) // a closed connection tells nothing

	return status == idle
}

// IsClaimedBy reports whether the transaction with this stamp has claimed the event. It compares the row's xmin, which
// is the transaction's id modulo 2^32. The empty stamp matches any transaction.
func (Engine) IsClaimedBy(ctx context.Context, tx *store.Tx, stamp string, key identity.Key) (bool, error) {
	return store.Get[bool](ctx, tx,
		`SELECT processed_at IS NOT NULL
			AND COALESCE(xmin::text = (NULLIF($2::text, '')::bigint % 4294967296)::text, true)
		FROM {ledger} WHERE key = $1`, key.String(), stamp)
}
