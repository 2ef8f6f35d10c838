package pgx_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// sender is what a pool and a transaction have in common.
type sender interface {
	Begin(ctx context.Context) (pgx.Tx, error)
	Query(ctx context.Context, query string, args ...any) (pgx.Rows, error)
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// caller is code that was written for pgx, in one of the places where it may run.
type caller struct {
	*service
	sender

	ctx   context.Context
	plain *pgxpool.Pool // under the pgxinbox.Pool; the inbox does not use it
}

// place calls fn with a context and a sender. ctx is the context of a handler if the place is in a handler.
type place struct {
	inHandler, joins bool
	enter            func(ctx context.Context, plain *pgxpool.Pool, pool *pgxinbox.Pool, fn func(context.Context, sender))
}

// places includes pgx's own pool, which shows that the tests expect what pgx does.
var places = map[string]place{
	"on pgx's own pool": {
		enter: func(ctx context.Context, plain *pgxpool.Pool, _ *pgxinbox.Pool, fn func(context.Context, sender)) {
			fn(ctx, plain)
		},
	},
	"outside a handler": {enter: onPool},
	"in a handler":      {inHandler: true, joins: true, enter: onPool},
	"in a handler with TxFromContext": {
		inHandler: true, joins: true,
		enter: func(ctx context.Context, _ *pgxpool.Pool, _ *pgxinbox.Pool, fn func(context.Context, sender)) {
			tx, _ := pgxinbox.TxFromContext(ctx)
			fn(ctx, tx)
		},
	},
	"in a handler with WithoutTx": {
		inHandler: true,
		enter: func(ctx context.Context, _ *pgxpool.Pool, pool *pgxinbox.Pool, fn func(context.Context, sender)) {
			fn(inbox.WithoutTx(ctx), pool)
		},
	},
	"in a handler without its context": {
		inHandler: true,
		enter: func(_ context.Context, _ *pgxpool.Pool, pool *pgxinbox.Pool, fn func(context.Context, sender)) {
			fn(context.Background(), pool)
		},
	},
}

func onPool(ctx context.Context, _ *pgxpool.Pool, pool *pgxinbox.Pool, fn func(context.Context, sender)) {
	fn(ctx, pool)
}

// run calls test in the place. A handler then fails, so only what was written outside its transaction remains.
func (p place) run(t *testing.T, test func(t *testing.T, c caller)) *service {
	t.Helper()

	s := newService(t, 2, inbox.WithoutWarnings("write-without-context"))

	plain, err := pgxpool.New(t.Context(), s.DSN)
	require.OK(t, err)
	t.Cleanup(plain.Close)

	pool := pgxinbox.NewPool(s.Inbox, plain)
	work := func(ctx context.Context) error {
		p.enter(ctx, plain, pool, func(ctx context.Context, db sender) { test(t, caller{s, db, ctx, plain}) })

		return errUnlucky
	}

	if p.inHandler {
		require.ErrorIs(t, s.Handle("e1", work), errUnlucky)
	} else {
		require.ErrorIs(t, work(t.Context()), errUnlucky)
	}

	require.Equal(t, "connections in use at the end", plain.Stat().AcquiredConns(), 0)

	return s
}

// inEachPlace runs a subtest for each place.
func inEachPlace(t *testing.T, test func(t *testing.T, c caller)) {
	t.Helper()

	for name, p := range places {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p.run(t, test)
		})
	}
}

func (c caller) send(queries ...string) pgx.BatchResults {
	var batch pgx.Batch
	for _, query := range queries {
		batch.Queue(query)
	}

	return c.SendBatch(c.ctx, &batch)
}

// release frees the connection of a test that has failed, so that its pool can close.
func release(results pgx.BatchResults) { _ = results.Close() }

func (c caller) insertion(effect string) string {
	return "INSERT INTO " + c.effects.Sanitize() + " (event) VALUES ('" + effect + "')"
}

func requireDivisionByZero(t *testing.T, err error) {
	t.Helper()

	var failure *pgconn.PgError
	if !errors.As(err, &failure) || failure.Code != "22012" {
		t.Fatalf("got %v, want a division by zero", err)
	}
}
