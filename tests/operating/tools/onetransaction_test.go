package tools_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// oneTransaction stands in for go-txdb: all connections share one transaction, in which Begin sets a savepoint. Only one
// goroutine may send statements at a time.
type oneTransaction struct {
	driver.Conn

	savepoints atomic.Int64
}

func (o *oneTransaction) Connect(context.Context) (driver.Conn, error) { return sharedConn{o}, nil }
func (o *oneTransaction) Driver() driver.Driver                        { return nil }

func (o *oneTransaction) exec(statement string) error {
	_, err := o.Conn.(driver.ExecerContext).ExecContext(context.Background(), statement, nil)

	return err
}

type sharedConn struct{ *oneTransaction }

func (sharedConn) Close() error { return nil }

func (c sharedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, query, args)
}

func (c sharedConn) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) {
	s := savepoint{c.oneTransaction, fmt.Sprint("tx_", c.savepoints.Add(1))}

	return s, c.exec("SAVEPOINT " + s.name)
}

type savepoint struct {
	in   *oneTransaction
	name string
}

func (s savepoint) Commit() error   { return s.in.exec("RELEASE SAVEPOINT " + s.name) }
func (s savepoint) Rollback() error { return s.in.exec("ROLLBACK TO SAVEPOINT " + s.name) }

func inOneTransaction(t *testing.T, db *testdb.DB) *testdb.DB {
	t.Helper()

	conn, err := db.Driver().Open(db.DSN)
	require.OK(t, err)

	shared := &oneTransaction{Conn: conn}
	require.OK(t, shared.exec("BEGIN"))

	return db.WithPool(t, sql.OpenDB(shared)) // the pool also closes conn, through the connector
}

// The advice is in docs/testing.md. The problem is reported in go-txdb 55.
func TestOverlappingEventsNeedTransactionsOfTheirOwn(t *testing.T) {
	t.Parallel()

	// effectsBesideAFailure commits an event while the handler of another event runs, which then fails.
	effectsBesideAFailure := func(t *testing.T, db *testdb.DB) int {
		ib, errRefused := db.NewUnmigrated(t, fixture.Consumer("billing"), inbox.WithLogger(fixture.NewLog())), errors.New("refused")

		err := fixture.Handle(ib, message.NewMessage("order-1", nil), func(context.Context) error {
			var other sync.WaitGroup

			other.Go(func() {
				require.OK(t, fixture.Handle(ib, message.NewMessage("order-2", nil), func(ctx context.Context) error {
					return db.WriteEffectInTx(ctx, "order-2")
				}))
			})
			other.Wait()

			return errRefused
		})
		require.ErrorIs(t, err, errRefused)

		return db.Count(t, "effects")
	}

	testdb.ForEach(t, []testdb.Engine{testdb.PQ}, "and one shared transaction loses a commit", func(t *testing.T, db *testdb.DB) {
		db.New(t)
		require.Equal(t, "effects", effectsBesideAFailure(t, inOneTransaction(t, db)), 0)
	})

	testdb.ForEach(t, testdb.Servers, "as in a test's own schema", func(t *testing.T, db *testdb.DB) {
		db.New(t)
		require.Equal(t, "effects", effectsBesideAFailure(t, db), 1)
	})
}
