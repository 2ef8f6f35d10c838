package postgres

import (
	"context"
	"encoding/hex"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// KeepSteps keeps steps of several events.
func (Engine) KeepSteps(ctx context.Context, tx *store.Tx, steps []operator.EventStep) error {
	_, err := tx.Exec(ctx, `INSERT INTO {steps} (key, step, result)
		SELECT s.key, s.step, decode(s.result, 'hex') FROM unnest($1::uuid[], $2::text[], $3::text[]) AS s (key, step, result)
		ON CONFLICT DO NOTHING`,
		lists(steps, 3, func(s operator.EventStep) []string {
			return []string{s.Key.String(), s.Name, hex.EncodeToString(s.Result)}
		})...)

	return err
}

// StepsWithPrefix reads the primary key.
func (Engine) StepsWithPrefix(ctx context.Context, tx *store.Tx, keys []identity.Key, prefix string) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep,
		`SELECT key, step, result FROM {steps} WHERE key = ANY($1::uuid[]) AND (step LIKE $2::text) IS TRUE`, keyList(keys), prefix+"%")
}
