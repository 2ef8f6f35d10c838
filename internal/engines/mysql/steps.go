package mysql

import (
	"context"
	"encoding/hex"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A step is a named value that is stored with an event, such as the result of an external call in inbox.Once. See
// [store.Step].

// isNoLetterLink is the condition for the steps that go with their event's record; see [store.Letter].
const isNoLetterLink = `step NOT LIKE '` + store.LetterLinks + `'`

// Steps returns an event's steps, oldest first.
func (Engine) Steps(ctx context.Context, tx *store.Tx, key identity.Key) (steps []store.Step, err error) {
	return store.Rows(ctx, tx, store.ScanStep,
		`SELECT s.step, s.result FROM {steps} AS s WHERE s.key = ? ORDER BY s.made_at`, key[:])
}

// Step returns the event's step of that name, or nil.
func (Engine) Step(ctx context.Context, tx *store.Tx, key identity.Key, name string) (*store.Step, error) {
	return store.GetStep(ctx, tx,
		`SELECT s.step, s.result FROM {steps} AS s WHERE s.key = ? AND s.step = ?`, key[:], name)
}

// KeepStep keeps the first result of a step.
func (e Engine) KeepStep(ctx context.Context, tx *store.Tx, key identity.Key, step string, result []byte) error {
	return e.insertStep(ctx, tx, result, `INSERT INTO {steps} ("key", step, result) VALUES (?, ?, ?)`,
		key[:], step, result)
}

// insertStep runs a statement that inserts a result. It is no error if the step already has a result.
func (e Engine) insertStep(ctx context.Context, tx *store.Tx, result []byte, insert string, args ...any) error {
	if err := e.checkSize(ctx, tx, result); err != nil {
		return err
	}

	if err := tx.Run(ctx, insert, args...); errorNumber(err) != duplicateKey {
		return err
	}

	return nil
}

// KeepSteps saves steps of several events, with the shard keys of the events' records. It uses INSERT IGNORE, because
// ON DUPLICATE KEY UPDATE would need the privilege to update steps.
func (Engine) KeepSteps(ctx context.Context, tx *store.Tx, steps []operator.EventStep) error {
	return tx.Run(ctx, `INSERT IGNORE INTO {steps} ("key", step, result[[, shard_key]])
		SELECT l.key, UNHEX(r.step), UNHEX(r.result)[[, l.shard_key]]
		FROM `+listTable(`k CHAR(32) PATH '$[0]', step VARCHAR(510) PATH '$[1]', result MEDIUMTEXT PATH '$[2]'`)+`
		STRAIGHT_JOIN {ledger} AS l FORCE INDEX (PRIMARY) ON l.key = UNHEX(r.k)`,
		list(steps, func(s operator.EventStep) []any {
			return []any{s.Key.Hex(), hex.EncodeToString([]byte(s.Name)), hex.EncodeToString(s.Result)}
		}))
}

// StepsWithPrefix returns the events' steps whose names begin with prefix.
func (Engine) StepsWithPrefix(
	ctx context.Context, tx *store.Tx, keys []identity.Key, prefix string,
) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep, `SELECT s.key, s.step, s.result
		FROM {keys} STRAIGHT_JOIN {steps} AS s FORCE INDEX (PRIMARY) ON s.key = UNHEX(r.k)
		WHERE INSTR(s.step, UNHEX(?)) = 1`,
		keyList(keys), hex.EncodeToString([]byte(prefix)))
}

// StepNames returns the events' steps without their results.
func (Engine) StepNames(ctx context.Context, tx *store.Tx, keys []identity.Key) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep,
		`SELECT s.key, s.step, NULL FROM {keys} STRAIGHT_JOIN {steps} AS s FORCE INDEX (PRIMARY) ON s.key = UNHEX(r.k)`, keyList(keys))
}
