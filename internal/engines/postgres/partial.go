package postgres

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

var _ store.CommitDetector = Engine{}

// EnsureStamp reads the transaction's id, which the claim of a lone event does not return.
func (Engine) EnsureStamp(ctx context.Context, tx *store.Tx) (err error) {
	if tx.Stamp == "" {
		tx.Stamp, err = store.Get[string](ctx, tx, `SELECT txid_current()::text`)
	}

	return err
}

// MayHaveEnded reads the status that the server has sent with its last answer.
func (Engine) MayHaveEnded(tx *store.Tx) bool {
	status, _ := readStatus(tx) // a closed connection tells nothing

	return status == idle
}

// IsClaimedBy recognises the row by its xmin.
func (Engine) IsClaimedBy(ctx context.Context, tx *store.Tx, stamp string, key identity.Key) (bool, error) {
	return store.Get[bool](ctx, tx,
		`SELECT processed_at IS NOT NULL AND COALESCE(xmin::text = (NULLIF($2::text, '')::bigint % 4294967296)::text, true)
		FROM {ledger} WHERE key = $1`, key.String(), stamp)
}
