package pgxinbox

import (
	"context"
	"database/sql/driver"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// scope is where the statements of [TxFromContext] run: in the handler's transaction, or in a savepoint of it. A [Pool]
// uses a bridge.Scope instead.
type scope struct {
	ctx   context.Context // the handler's context, which carries the transaction
	ended bool            // whether this savepoint has ended
}

var (
	errNoHandler = fmt.Errorf("pgxinbox: no inbox is handling a message with this context, "+
		"or its handler has returned: %w", pgx.ErrTxClosed)
	errEnded = fmt.Errorf("pgxinbox: the inbox's transaction has ended "+
		"because it timed out or the handler ended it: %w", pgx.ErrTxClosed)
)

// The statuses of a connection.
const (
	idle          = 'I'
	inTransaction = 'T' // that has not failed
)

// withConn calls fn with the connection. database/sql rolls back as soon as the context ends, which can be at any
// moment. So every exchange with the server must go through withConn, one at a time. A statement then neither collides
// with the rollback, nor runs after it in autocommit mode.
func (s *scope) withConn(fn func(conn *pgx.Conn) error) error {
	if s.ended {
		return pgx.ErrTxClosed
	}

	if _, ok := inbox.TxFromContext(s.ctx); !ok {
		return errNoHandler
	}

	return inbox.Raw(s.ctx, inOpenTx(fn))
}

// onConn calls send through [scope.withConn], and returns its result.
func onConn[T any](s *scope, send func(conn *pgx.Conn) (T, error)) (result T, err error) {
	err = s.withConn(func(conn *pgx.Conn) (err error) {
		result, err = send(conn)

		return err
	})

	return result, err
}

// inOpenTx adapts fn to a connection of database/sql, and calls it only if the transaction is still open.
func inOpenTx(fn func(conn *pgx.Conn) error) func(driverConn any) error {
	return func(driverConn any) error {
		// inboxtest counts each call of Raw as a statement, into which it can inject a fault. FindConn would bypass Raw.
		if wrapper, ok := driverConn.(interface{ Raw() driver.Conn }); ok {
			driverConn = wrapper.Raw()
		}

		c, ok := bridge.FindConn[interface{ Conn() *pgx.Conn }](driverConn)
		if !ok {
			return fmt.Errorf("pgxinbox: the inbox's database is not opened with pgx, but has connections of type %T: "+
				"create the inbox with pgxinbox.New, or open its database with pgxinbox.Open", driverConn)
		}

		if c.Conn().PgConn().TxStatus() == idle {
			return errEnded
		}

		return fn(c.Conn())
	}
}

// query returns the rows of a query that send sends.
func (s *scope) query(send func(conn *pgx.Conn) (pgx.Rows, error)) (pgx.Rows, error) {
	sent, err := onConn(s, send)
	if sent == nil {
		return failedResults(err).Query()
	}

	return &rows{Rows: sent, scope: s}, err
}

func (s *scope) queryRow(send func(conn *pgx.Conn) pgx.Row) pgx.Row {
	sent, err := onConn(s, func(conn *pgx.Conn) (pgx.Row, error) { return send(conn), nil })
	if err != nil {
		return failedResults(err).QueryRow()
	}

	return &row{sent, s}
}

// failedResults returns results whose methods all return err.
func failedResults(err error) pgx.BatchResults { return pgx.FailedBatchResults(new(pgx.Batch), err) }
