package sqlite

import (
	"context"
	"encoding/hex"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// KeepSteps keeps steps of several events.
func (Engine) KeepSteps(ctx context.Context, tx *store.Tx, steps []operator.EventStep) error {
	_, err := tx.Exec(ctx, `INSERT INTO {steps} (key, step, result, made_at)
		SELECT unhex({0}), {1}, unhex({2}), {now} FROM json_each(?1) AS r WHERE true ON CONFLICT (key, step) DO NOTHING`,
		list(steps, func(s operator.EventStep) []string {
			return []string{s.Key.Hex(), s.Name, hex.EncodeToString(s.Result)}
		}))

	return err
}

// StepsWithPrefix reads the primary key.
func (Engine) StepsWithPrefix(ctx context.Context, tx *store.Tx, keys []identity.Key, prefix string) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep,
		`SELECT key, step, result FROM {steps} WHERE key {in_list} AND instr(step, ?2) = 1`, keyList(keys), prefix)
}
