package sqlite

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
		`SELECT step, result FROM {steps} WHERE key = ?1 ORDER BY made_at`, key[:])
}

// Step returns the event's step of that name, or nil.
func (Engine) Step(ctx context.Context, tx *store.Tx, key identity.Key, name string) (*store.Step, error) {
	return store.GetStep(ctx, tx,
		`SELECT step, result FROM {steps} WHERE key = ?1 AND step = ?2`, key[:], name)
}

// KeepStep keeps the first result of a step.
func (Engine) KeepStep(ctx context.Context, tx *store.Tx, key identity.Key, step string, result []byte) error {
	return tx.Run(ctx,
		`INSERT INTO {steps} (key, step, result, made_at) VALUES (?1, ?2, ?3, {now})
		ON CONFLICT (key, step) DO NOTHING`,
		key[:], step, result)
}

// KeepSteps saves steps of several events, and skips the steps that exist. Without WHERE true, SQLite would parse the
// ON of ON CONFLICT as part of a join.
func (Engine) KeepSteps(ctx context.Context, tx *store.Tx, steps []operator.EventStep) error {
	return tx.Run(ctx, `INSERT INTO {steps} (key, step, result, made_at)
		SELECT unhex({0}), {1}, unhex({2}), {now} FROM json_each(?1) AS r WHERE true
		ON CONFLICT (key, step) DO NOTHING`,
		list(steps, func(s operator.EventStep) []string {
			return []string{s.Key.Hex(), s.Name, hex.EncodeToString(s.Result)}
		}))
}

// StepsWithPrefix returns the events' steps whose names begin with prefix.
func (Engine) StepsWithPrefix(
	ctx context.Context, tx *store.Tx, keys []identity.Key, prefix string,
) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep,
		`SELECT key, step, result FROM {steps} WHERE key {in_list} AND instr(step, ?2) = 1`, keyList(keys), prefix)
}

// StepNames returns the events' steps without their results.
func (Engine) StepNames(ctx context.Context, tx *store.Tx, keys []identity.Key) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep, `SELECT key, step, NULL FROM {steps} WHERE key {in_list}`, keyList(keys))
}
