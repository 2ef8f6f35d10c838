package faultdriver_test

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"runtime"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// outcome is the result of a transaction with one INSERT.
type outcome struct {
	rows     int
	commitOK bool
}

func TestEachFaultHasItsEffectOnTheDatabase(t *testing.T) {
	t.Parallel()

	const insertAt, commitAt = 3, 4 // connect and begin are 1 and 2

	want := map[faultdriver.Fault]outcome{
		{At: insertAt, Kind: faultdriver.ErrorBefore}: {rows: 0, commitOK: true},
		{At: insertAt, Kind: faultdriver.ErrorAfter}:  {rows: 1, commitOK: true},
		{At: insertAt, Kind: faultdriver.DropBefore}:  {rows: 0},
		{At: insertAt, Kind: faultdriver.DropAfter}:   {rows: 0},
		{At: commitAt, Kind: faultdriver.ErrorBefore}: {rows: 0},
		{At: commitAt, Kind: faultdriver.ErrorAfter}:  {rows: 1},
		{At: commitAt, Kind: faultdriver.DropBefore}:  {rows: 0},
		{At: commitAt, Kind: faultdriver.DropAfter}:   {rows: 1},
	}

	for _, engine := range testdb.All {
		for fault, want := range want {
			t.Run(engine.Name+"/"+strings.ReplaceAll(fault.String(), " ", "_"), func(t *testing.T) {
				t.Parallel()

				db := testdb.Open(t, engine)
				insert := "INSERT INTO " + db.EffectsTable(t) + " (event) VALUES ('e')"

				connector, err := faultdriver.Wrap(engine.Driver, db.DSN)
				if err != nil {
					t.Fatal(err)
				}

				faulty := sql.OpenDB(connector)
				t.Cleanup(func() {
					if err := errors.Join(faulty.Close(), connector.CloseIdle()); err != nil {
						t.Error(err)
					}
				})

				connector.Arm(fault)

				tx, err := faulty.BeginTx(t.Context(), nil)
				if err != nil {
					t.Fatal(err)
				}

				_, insertErr := tx.ExecContext(t.Context(), insert)
				commitErr := tx.Commit()

				if failed := insertErr; fault.At == insertAt && !isFault(failed) {
					t.Errorf("INSERT: %v", failed)
				}

				if ok := commitErr == nil; ok != want.commitOK || !ok && !isFault(commitErr) {
					t.Errorf("COMMIT: %v", commitErr)
				}

				if n := len(connector.Fired()); n != 1 {
					t.Errorf("%d faults happened: %q", n, connector.Passed())
				}

				// The pool must have no connection left that is inside of the transaction.
				if _, err := faulty.ExecContext(t.Context(), insert); err != nil {
					t.Errorf("afterwards: %v", err)
				}

				if n := db.Effects(t)["e"]; n != want.rows+1 {
					t.Errorf("%d rows, want %d and another", n, want.rows)
				}
			})
		}
	}
}

func isFault(err error) bool {
	return errors.Is(err, faultdriver.ErrInjected) || errors.Is(err, driver.ErrBadConn)
}

// pgx closes its connection after a fatal error, and has no IsValid method to say so.
func TestConnectionThatTheDriverHasClosedIsNotReused(t *testing.T) {
	t.Parallel()

	connector, err := faultdriver.Wrap(testdb.PGX.Driver, testdb.Open(t, testdb.PGX).DSN)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, connector.CloseIdle()) })

	first, err := connector.Connect(t.Context())
	require.OK(t, err)

	_, err = first.(driver.ExecerContext).ExecContext(t.Context(), "SELECT pg_terminate_backend(pg_backend_pid())", nil)
	require.ErrorNames(t, err, "57P01")
	require.OK(t, first.Close())

	second, err := connector.Connect(t.Context())
	require.OK(t, err)
	require.OK(t, errors.Join(second.(driver.Pinger).Ping(t.Context()), second.Close()))
}

// The Close of a pool does not wait for the connections that are in use.
func TestConnectionThatReturnsAfterCloseIdleIsClosed(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.PGX)
	connector, err := faultdriver.Wrap(db.Engine.Driver, db.DSN)
	require.OK(t, err)

	pool := sql.OpenDB(connector)
	late, err := pool.Conn(t.Context())
	require.OK(t, err)

	var pid string

	require.OK(t, late.QueryRowContext(t.Context(), "SELECT pg_backend_pid()").Scan(&pid))
	require.OK(t, errors.Join(pool.Close(), connector.CloseIdle(), late.Close()))
	require.Eventually(t, "the server's session has ended", func() bool {
		return db.Int(t, "SELECT count(*) FROM pg_stat_activity WHERE pid = "+pid) == 0
	})
	runtime.KeepAlive(connector) // otherwise the garbage collector could close the socket
}
