package postgres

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
		`SELECT step, result FROM {steps} WHERE key = $1 ORDER BY made_at`, key.String())
}

// Step returns the event's step of that name, or nil.
func (Engine) Step(ctx context.Context, tx *store.Tx, key identity.Key, name string) (*store.Step, error) {
	return store.GetStep(ctx, tx,
		`SELECT step, result FROM {steps} WHERE key = $1 AND step = $2`, key.String(), name)
}

// KeepStep keeps the first result of a step.
func (Engine) KeepStep(ctx context.Context, tx *store.Tx, key identity.Key, step string, result []byte) error {
	return tx.Run(ctx, `INSERT INTO {steps} (key, step, result) VALUES ($1, $2, $3) ON CONFLICT (key, step) DO NOTHING`,
		key.String(), step, result)
}

// KeepSteps keeps steps of several events.
func (Engine) KeepSteps(ctx context.Context, tx *store.Tx, steps []operator.EventStep) error {
	return tx.Run(ctx, `INSERT INTO {steps} (key, step, result)
		SELECT s.key, s.step, decode(s.result, 'hex')
		FROM unnest($1::uuid[], $2::text[], $3::text[]) AS s (key, step, result)
		ON CONFLICT DO NOTHING`,
		columnArrays(steps, 3, func(s operator.EventStep) []string {
			return []string{s.Key.String(), s.Name, hex.EncodeToString(s.Result)}
		})...)
}

// StepsWithPrefix returns the events' steps whose names begin with prefix. IS TRUE makes the planner look the rows up
// by their keys alone.
func (Engine) StepsWithPrefix(
	ctx context.Context, tx *store.Tx, keys []identity.Key, prefix string,
) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep,
		`SELECT key, step, result FROM {steps} WHERE key = ANY($1::uuid[]) AND (step LIKE $2::text) IS TRUE`,
		keyList(keys), prefix+"%")
}

// StepNames returns the events' steps without their results.
func (Engine) StepNames(ctx context.Context, tx *store.Tx, keys []identity.Key) ([]operator.EventStep, error) {
	return store.Rows(ctx, tx, operator.ScanEventStep,
		`SELECT key, step, NULL FROM {steps} WHERE key = ANY($1::uuid[])`, keyList(keys))
}
