package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
)

// plainDialect needs no set-up for a transaction.
type plainDialect struct {
	Dialect

	driver Driver
}

func (d plainDialect) DescribeDriver(any) Driver                 { return d.driver }
func (plainDialect) CheckDriver(any) string                      { return "" }
func (plainDialect) LacksCode(error) bool                        { return false }
func (plainDialect) ClassifyError(error) Meaning                 { return Other }
func (plainDialect) OneWriter() bool                             { return false }
func (plainDialect) Interrupter(any) io.Closer                   { return nil }
func (plainDialect) Prepared() []string                          { return nil }
func (plainDialect) SetUpTx(context.Context, *Tx, *Limits) error { return nil }

type (
	txConnector struct{ driver.Connector }
	txConn      struct{ idleConn }
)

func (txConnector) Connect(context.Context) (driver.Conn, error)              { return txConn{}, nil }
func (c txConn) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) { return c, nil }
func (txConn) Commit() error                                                  { return nil }
func (txConn) Rollback() error                                                { return nil }

// autocommitRuns returns a function that calls Autocommit, and reports which runs of the work had a transaction.
func autocommitRuns(t *testing.T, d Driver) func(lockWait time.Duration, work func() error) (inTx []bool) {
	t.Helper()

	pool := sqlx.NewDb(sql.OpenDB(txConnector{}), "")
	t.Cleanup(func() { _ = pool.Close() })

	db := &DB{Engine: plainDialect{driver: d}, Pool: pool, gate: new(gate)}

	return func(lockWait time.Duration, work func() error) (inTx []bool) {
		_ = db.Autocommit(t.Context(), lockWait, func(_ context.Context, tx *Tx) error {
			inTx = append(inTx, tx.RequireAtomic() == nil)

			return work()
		})

		return inTx
	}
}

func succeed() error { return nil }

// A slow run without a transaction costs a connection, and a failed run costs an error in the server's log.
func TestAutocommit_keeps_to_transactions_while_the_work_fails_or_is_slow(t *testing.T) {
	t.Parallel()

	const short, long = time.Millisecond, time.Hour

	fail := func() error { return errors.New("refused") }
	dawdle := func() error {
		time.Sleep(20 * short)

		return nil
	}

	run := autocommitRuns(t, Driver{Known: true, Autocommits: true})

	for _, step := range []struct {
		name     string
		lockWait time.Duration
		work     func() error
		want     []bool
	}{
		{"the first call", long, succeed, []bool{true}},
		{"after a success", long, succeed, []bool{false}},
		{"a failure", long, fail, []bool{false, true}},
		{"a further failure", long, fail, []bool{true}},
		{"the recovery", long, succeed, []bool{true}},
		{"slow work", short, dawdle, []bool{false, true}},
		{"further slow work", short, dawdle, []bool{true}},
	} {
		if got := run(step.lockWait, step.work); !slices.Equal(got, step.want) {
			t.Errorf("%s: runs in a transaction: got %v, want %v", step.name, got, step.want)
		}
	}
}

func TestAutocommit_keeps_to_transactions_with_other_drivers(t *testing.T) {
	t.Parallel()

	run := autocommitRuns(t, Driver{Known: true})

	if got := append(run(time.Hour, succeed), run(time.Hour, succeed)...); !slices.Equal(got, []bool{true, true}) {
		t.Errorf("runs in a transaction: got %v", got)
	}
}
