package pgxinbox

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// hooks are the functions that a pgx pool calls around each statement or transaction, often to set a tenant. A handler's
// connection was acquired earlier, so a [Pool] calls them itself, inside the event's transaction.
//
// A hook may expect an idle connection: it may check that, send DISCARD ALL, or commit a transaction of its own. So the
// hooks get one trial on another connection, before they first touch an event's transaction.
type hooks struct {
	pool    *pgxpool.Pool
	prepare func(ctx context.Context, conn *pgx.Conn) (usable bool, err error)
	release func(conn *pgx.Conn) (usable bool) // may be nil

	trial chan struct{}           // has an element during the trial
	fit   atomic.Pointer[fitness] // nil until a trial has had a result
}

// fitness says which hooks work in a transaction.
type fitness struct{ prepare, release bool }

// trialTimeout limits a trial, which may be waiting for a connection that handlers hold.
const trialTimeout = 10 * time.Second

// withHooks makes a router call the pool's hooks, if the pool has any.
func withHooks(router bridge.Router, pool *pgxpool.Pool) bridge.Router {
	if pool == nil { // serves only handlers
		return router
	}

	config := pool.Config()
	h := &hooks{pool: pool, prepare: config.PrepareConn, release: config.AfterRelease, trial: make(chan struct{}, 1)}

	if older := config.BeforeAcquire; older != nil && h.prepare == nil { //nolint:staticcheck // pgx still calls it
		h.prepare = func(ctx context.Context, conn *pgx.Conn) (bool, error) { return older(ctx, conn), nil }
	}

	if h.prepare == nil {
		return router
	}

	return router.WithSetUp(h.findSetUp)
}

func (h *hooks) findSetUp(ctx context.Context) (bridge.SetUp, error) {
	if err := h.ensureTried(ctx); err != nil {
		return nil, fmt.Errorf("pgxinbox: trying the pool's hooks: %w", err)
	}

	if !h.fit.Load().prepare {
		return nil, nil
	}

	return h.setUp, nil
}

// setUp treats the handler's connection as if it were released and acquired again.
func (h *hooks) setUp(ctx context.Context, scope *bridge.Scope) error {
	return scope.Raw(inOpenTx(func(conn *pgx.Conn) error {
		if h.fit.Load().release && !h.release(conn) {
			return bridge.ErrRefusedConn
		}

		usable, err := h.prepare(ctx, conn)
		if err == nil && !usable {
			return bridge.ErrRefusedConn
		}

		return err
	}))
}

func (h *hooks) ensureTried(ctx context.Context) error {
	if h.fit.Load() != nil {
		return nil
	}

	select {
	case h.trial <- struct{}{}:
		defer func() { <-h.trial }()
	case <-ctx.Done():
		return ctx.Err()
	}

	if h.fit.Load() != nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()

	// Handlers may hold the whole pool, so a copy of the pool comes first.
	config := h.pool.Config()
	config.MaxConns, config.MinConns, config.MinIdleConns = 1, 0, 0

	spare, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer spare.Close()

	err = h.tryOn(ctx, spare)
	if errors.As(err, new(*pgconn.ConnectError)) { // the server may allow no further connection
		return h.tryOn(ctx, h.pool)
	}

	return err
}

// tryOn sets h.fit, unless it fails.
func (h *hooks) tryOn(ctx context.Context, pool *pgxpool.Pool) (err error) {
	var fit fitness

	fit.prepare, err = worksInTx(ctx, pool, func(conn *pgx.Conn) bool {
		usable, err := h.prepare(ctx, conn)

		return usable && err == nil
	})
	if fit.prepare && h.release != nil {
		fit.release, err = worksInTx(ctx, pool, h.release)
	}

	if err == nil {
		h.fit.Store(&fit)
	}

	return err
}

// worksInTx reports whether hook accepts a connection that is in a transaction, and leaves that transaction intact. The
// pool's own call of the hook has just succeeded with the same context.
func worksInTx(ctx context.Context, pool *pgxpool.Pool, hook func(conn *pgx.Conn) bool) (bool, error) {
	pooled, err := pool.Acquire(ctx)
	if err != nil {
		return false, err
	}
	defer pooled.Release()

	conn := pooled.Conn()
	defer func() { _ = conn.Close(ctx) }() // the rollback undoes the hook's work behind its back

	if _, err := conn.Exec(ctx, "BEGIN; SELECT 1"); err != nil {
		return false, err
	}

	works := hook(conn) && conn.PgConn().TxStatus() == inTransaction

	// A lost connection or an ended context says nothing about the hook.
	if _, err := conn.Exec(ctx, "ROLLBACK"); err != nil {
		return false, err
	}

	return works, nil
}
