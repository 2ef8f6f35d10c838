// Package pgx_test tests handlers that use the inbox's transaction as a pgx.Tx.
package pgx_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	leaks.Verify(m)
}

// service has a pool of pgx that it shares with its inbox.
type service struct {
	*fixture.Service

	pool    *pgxpool.Pool
	effects pgx.Identifier
}

func newService(t testing.TB, connections int32, opts ...inbox.Option) *service {
	t.Helper()

	return newConfiguredService(t, func(config *pgxpool.Config) { config.MaxConns = connections }, opts...)
}

func newConfiguredService(t testing.TB, configure func(*pgxpool.Config), opts ...inbox.Option) *service {
	t.Helper()

	db := testdb.OpenWithEffects(t, testdb.PGX)

	config, err := pgxpool.ParseConfig(db.DSN)
	require.OK(t, err)

	configure(config)

	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.OK(t, err)

	return newServiceOn(t, db, pool, opts...)
}

func newServiceOn(t testing.TB, db *testdb.DB, pool *pgxpool.Pool, opts ...inbox.Option) *service {
	t.Helper()
	t.Cleanup(pool.Close)

	shared := db.WithPool(t, testdb.OnPool(pool))
	shared.SetMaxOpenConns(int(pool.Config().MaxConns))

	opts = append([]inbox.Option{inbox.WithoutPreparedStatements(), fixture.Consumer("billing")}, opts...)

	s := &service{Service: fixture.New(t, shared, opts...), pool: pool, effects: pgx.Identifier{db.Schema, "effects"}}
	s.DB = db // another pool, to look at the results

	return s
}

// insert writes an effect.
func (s *service) insert(ctx context.Context, tx pgx.Tx, event string) error {
	_, err := tx.Exec(ctx, "INSERT INTO "+s.effects.Sanitize()+" (event) VALUES ($1)", event)

	return err
}

// copyAll writes many effects.
func (s *service) copyAll(ctx context.Context, tx pgx.Tx, events ...string) error {
	copied, err := tx.CopyFrom(ctx, s.effects, []string{"event"}, pgx.CopyFromSlice(len(events), func(i int) ([]any, error) {
		return []any{events[i]}, nil
	}))
	if err == nil && copied != int64(len(events)) {
		return errIncomplete
	}

	return err
}

// requireRecorded fails unless the ledger has this many events.
func (s *service) requireRecorded(t *testing.T, want int) {
	t.Helper()
	require.Equal(t, "recorded events", s.Count(t, "inbox"), want)
}
