package pgxinbox

import (
	"context"
	"database/sql"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// poolTx is a transaction of a [Pool]: a savepoint under a handler, otherwise a real transaction.
type poolTx struct {
	statements

	savepoint *bridge.Scope // nil for a real transaction
	real      pgx.Tx        // with a savepoint, this is closedTx, so Conn is nil and large objects fail
}

// begin starts a transaction of a [Pool], or a transaction that is nested in a poolTx. Under a handler, it sets a
// savepoint. Otherwise it calls beginReal, which must begin a transaction of pgx and store it in t.real.
func (s statements) begin(
	ctx context.Context, level sql.IsolationLevel, beginReal func(t *poolTx) error,
) (t *poolTx, err error) {
	t = &poolTx{real: closedTx}

	t.router, t.savepoint, err = s.router.Begin(ctx, level)
	if err == nil && t.savepoint == nil {
		err = beginReal(t)
	}

	t.outside = t.real

	return t, err
}

func (t *poolTx) Begin(ctx context.Context) (pgx.Tx, error) {
	inner, err := t.begin(ctx, sql.LevelDefault, func(inner *poolTx) (err error) {
		inner.real, err = t.real.Begin(ctx)

		return err
	})
	if err != nil {
		return nil, err
	}

	return inner, nil
}

func (t *poolTx) Commit(ctx context.Context) error {
	if t.savepoint == nil {
		return t.real.Commit(ctx)
	}

	err := t.savepoint.Commit()
	if errors.Is(err, bridge.ErrRolledBack) {
		return pgx.ErrTxCommitRollback
	}

	return asPgxError(err)
}

func (t *poolTx) Rollback(ctx context.Context) error {
	if t.savepoint == nil {
		return t.real.Rollback(ctx)
	}

	return asPgxError(t.savepoint.Rollback())
}

// asPgxError translates sql.ErrTxDone to pgx.ErrTxClosed, which pgx's users expect from a deferred Rollback.
func asPgxError(err error) error {
	if err == sql.ErrTxDone { //nolint:errorlint // a wrapped error says more, and is not expected
		return pgx.ErrTxClosed
	}

	return err
}

func (t *poolTx) Prepare(ctx context.Context, name, query string) (*pgconn.StatementDescription, error) {
	if t.savepoint == nil {
		return t.real.Prepare(ctx, name, query)
	}

	return execIn(ctx, t.savepoint, query, func(conn *pgx.Conn) (*pgconn.StatementDescription, error) {
		return conn.Prepare(ctx, name, query)
	})
}

func (t *poolTx) LargeObjects() pgx.LargeObjects { return t.real.LargeObjects() }

func (t *poolTx) Conn() *pgx.Conn { return t.real.Conn() }
