package postgres

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Role returns the role that SET ROLE has chosen, or "none".
func (Engine) Role(ctx context.Context, tx *store.Tx) (string, error) {
	return store.Get[string](ctx, tx, `SELECT current_setting('role')`)
}

// SetRole sets a result of [Engine.Role] for the rest of the transaction.
func (Engine) SetRole(ctx context.Context, tx *store.Tx, role string) error {
	return tx.Run(ctx, `SELECT set_config('role', $1, true)`, role)
}
