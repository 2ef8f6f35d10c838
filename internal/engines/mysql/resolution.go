package mysql

import (
	"context"
	"encoding/hex"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// KeepSteps takes shard keys from the events' records. ON DUPLICATE KEY UPDATE would need the privilege to update steps.
func (Engine) KeepSteps(ctx context.Context, tx *store.Tx, steps []operator.EventStep) error {
	_, err := tx.Exec(ctx, `INSERT IGNORE INTO {steps} ("key", step, result[[, shard_key]])
		SELECT l.key, UNHEX(r.step), UNHEX(r.result)[[, l.shard_key]]
		FROM `+listTable(`k CHAR(32) PATH '$[0]', step VARCHAR(510) PATH '$[1]', result MEDIUMTEXT PATH '$[2]'`)+`
		STRAIGHT_JOIN {ledger} AS l ON l.key = UNHEX(r.k)`,
		list(steps, func(s operator.EventStep) []any {
			return []any{s.Key.Hex(), hex.EncodeToString([]byte(s.Name)), hex.EncodeToString(s.Result)}
		}))

	return err
}

// StepsWithPrefix reads the primary key.
func (Engine) StepsWithPrefix(ctx context.Context, tx *store.Tx, keys []identity.Key, prefix string) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep, `SELECT s.key, s.step, s.result
		FROM {keys} STRAIGHT_JOIN {steps} AS s FORCE INDEX (PRIMARY) ON s.key = UNHEX(r.k) WHERE INSTR(s.step, UNHEX(?)) = 1`,
		keyList(keys), hex.EncodeToString([]byte(prefix)))
}
