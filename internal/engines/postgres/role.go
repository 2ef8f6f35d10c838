package postgres

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Role returns the role that SET ROLE has chosen and the search path, as the text of an array.
func (Engine) Role(ctx context.Context, tx *store.Tx) (string, error) {
	return store.Get[string](ctx, tx, `SELECT ARRAY[current_setting('role'), current_setting('search_path')]::text`)
}

// SetRole sets a result of [Engine.Role] for the rest of the transaction.
func (Engine) SetRole(ctx context.Context, tx *store.Tx, role string) error {
	return tx.Run(ctx, `SELECT set_config('role', saved[1], true), set_config('search_path', saved[2], true)
		FROM CAST($1::text AS text[]) AS saved`, role)
}
