package pgxinbox

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A hook may expect an idle connection: it may check that, send DISCARD ALL, or commit a transaction of its own. So the
// hooks get one trial on another connection, before they first touch an event's transaction.

// fitness is the result of the trial.
type fitness struct {
	keys             []any // that the hook looks up in a context without values
	prepare, release bool  // the hook works in a transaction
}

// trialTimeout limits a trial, which may be waiting for a connection that handlers hold.
const trialTimeout = 10 * time.Second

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
	spare, err := copyPool(ctx, h.pool)
	if err != nil {
		return err
	}
	defer spare.Close()

	err = h.tryOn(ctx, spare)

	cannotConnect := errors.As(err, new(*pgconn.ConnectError)) || errors.As(err, new(*pgconn.ConnectionError))
	if cannotConnect { // the server may allow no further connection
		return h.tryOn(ctx, h.pool)
	}

	return err
}

// copyPool returns a pool with the same hooks and one connection. It has no tracer, whose look-ups are not the hook's.
func copyPool(ctx context.Context, pool *pgxpool.Pool) (*pgxpool.Pool, error) {
	config := pool.Config()

	if options := config.New2Options; options != nil { // NewWithConfig would panic
		options.MaxConns, options.MinConns, options.MinIdleConns = 1, new(int32), new(int32)
		options.Connection.Tracer = nil

		//orchestrion:ignore Datadog's compiler must not add a tracer
		return pgxpool.New2(ctx, config.ConnString(), *options)
	}

	config.MaxConns, config.MinConns, config.MinIdleConns = 1, 0, 0
	config.ConnConfig.Tracer = nil

	//orchestrion:ignore Datadog's compiler must not add a tracer
	return pgxpool.NewWithConfig(ctx, config)
}

// tryOn sets h.fit, unless it fails.
func (h *hooks) tryOn(ctx context.Context, pool *pgxpool.Pool) error {
	pooled, err := pool.Acquire(ctx) // shows that the hook accepts this context on an idle connection
	if err != nil {
		return err
	}
	defer pooled.Release()

	conn := pooled.Conn()
	defer func() { _ = conn.Close(ctx) }() // the rollbacks undo the hook's work behind its back

	fit := fitness{keys: h.findKeys(ctx, conn)}

	fit.prepare, err = worksInTx(ctx, conn, func(conn *pgx.Conn) bool {
		usable, err := h.prepare(ctx, conn)

		return usable && err == nil
	})
	if fit.prepare && h.release != nil {
		fit.release, err = worksInTx(ctx, conn, h.release)
	}

	if err == nil {
		h.fit.Store(&fit)
	}

	return err
}

// worksInTx reports whether hook accepts a connection that is in a transaction, and leaves that transaction intact.
func worksInTx(ctx context.Context, conn *pgx.Conn, hook func(conn *pgx.Conn) bool) (bool, error) {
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

// findKeys calls the hook with a context that has no values, as the inbox's background work does.
func (h *hooks) findKeys(ctx context.Context, conn *pgx.Conn) (keys []any) {
	recorder := &keyRecorder{Context: context.Background()}

	empty, cancel := context.WithCancel(recorder) // also keeps the look-ups of package context from the recorder
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()

	defer func() {
		_ = recover() // the hook insists on a value, which it has looked up
		keys = recorder.recorded()
	}()

	_, _ = h.prepare(empty, conn)

	return nil
}

type keyRecorder struct {
	context.Context

	mu   sync.Mutex
	keys []any
}

func (r *keyRecorder) Value(key any) any {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.keys = append(r.keys, key)

	return nil
}

func (r *keyRecorder) recorded() []any {
	r.mu.Lock()
	defer r.mu.Unlock()

	return slices.Clone(r.keys)
}
