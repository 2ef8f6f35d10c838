package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/store/gate"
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

	db := &DB{Engine: plainDialect{driver: d}, Pool: pool, Gate: gate.Of(pool.DB), Timing: timing.Durations{AutocommitPause: time.Hour}}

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
func TestAutocommitKeepsToTransactionsForAnHourAfterAFailure(t *testing.T) {
	t.Parallel()

	const lockWait = time.Second

	for name, trouble := range map[string]func() error{
		"an error": func() error { return errors.New("refused") },
		"slow work": func() error {
			time.Sleep(2 * lockWait)

			return nil
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			run := autocommitRuns(t, Driver{Known: true, Autocommits: true})

			for _, step := range []struct {
				name  string
				after time.Duration
				work  func() error
				want  []bool
			}{
				{"the first call", 0, succeed, []bool{true}},
				{"work that asks for a transaction", 0, func() error { return errNeedsTx }, []bool{false, true}},
				{"plain work", 0, succeed, []bool{false}},
				{name, 0, trouble, []bool{false, true}},
				{"the next call", 0, succeed, []bool{true}},
				{"after a success", time.Minute, succeed, []bool{true}},
				{"after an hour", time.Hour, succeed, []bool{false}},
			} {
				time.Sleep(step.after)

				if got := run(lockWait, step.work); !slices.Equal(got, step.want) {
					t.Errorf("%s, %s: runs in a transaction: got %v, want %v", name, step.name, got, step.want)
				}
			}
		})
	}
}

func TestAutocommitKeepsToTransactionsWithOtherDrivers(t *testing.T) {
	t.Parallel()

	run := autocommitRuns(t, Driver{Known: true})

	if got := append(run(time.Hour, succeed), run(time.Hour, succeed)...); !slices.Equal(got, []bool{true, true}) {
		t.Errorf("runs in a transaction: got %v", got)
	}
}
