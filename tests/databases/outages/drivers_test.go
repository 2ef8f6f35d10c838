package outages_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/XSAM/otelsql"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// traced is lib/pq under otelsql.
var traced = func() testdb.Engine {
	name, err := otelsql.Register(testdb.PQ.Driver)
	if err != nil {
		panic(err)
	}

	return testdb.Engine{Name: "postgres_otelsql", Driver: name, Dialect: inbox.Postgres}
}()

// otelsql 98, dd-trace-go 1779
func TestOnlyAnUnknownDriverCausesAWarning(t *testing.T) {
	t.Parallel()

	warnings := func(t *testing.T, db *testdb.DB) int {
		t.Helper()

		l := fixture.NewLog()
		handle := db.New(t, asBilling, inbox.WithLogger(l)).Middleware(writeEffect(db))

		for _, id := range running.Numbered("e%d", 3) {
			require.Equal(t, "acked", deliverOnce(t.Context(), handle, id), true)
		}

		return l.Count("does not recognise its database driver")
	}

	testdb.ForEach(t, append(slices.Clip(testdb.All), traced), "known", func(t *testing.T, db *testdb.DB) {
		require.Equal(t, "warnings", warnings(t, db), 0)
	})

	testdb.ForEach(t, testdb.All, "behind an opaque wrapper", func(t *testing.T, db *testdb.DB) {
		wrapped, _ := faultdriver.Open(t, db)
		require.Equal(t, "warnings", warnings(t, wrapped), 1)
	})

	testdb.ForEach(t, testdb.All, "behind a wrapper with Unwrap", func(t *testing.T, db *testdb.DB) {
		wrapped := *db
		wrapped.DB = sql.OpenDB(unwrappableConnector{db})
		t.Cleanup(func() { require.OK(t, wrapped.Close()) })
		require.Equal(t, "warnings", warnings(t, &wrapped), 0)
	})
}

func TestADroppedInboxClosesItsPreparedStatements(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.PQ)
	db.SetMaxOpenConns(1)
	db.SetTiming(t, func(d *timing.Durations) { d.Settle = time.Millisecond }) // the consumer's registration holds the inbox

	prepared := func() int { return db.Int(t, "SELECT count(*) FROM pg_prepared_statements") }
	handle := db.New(t, asBilling).Middleware(writeEffect(db))

	require.Equal(t, "acked", deliverOnce(t.Context(), handle, "e1"), true)
	require.Equal(t, "statements are prepared", prepared() > 0, true)
	runtime.KeepAlive(handle)
	require.Eventually(t, "the statements are closed", func() bool {
		runtime.GC()

		return prepared() == 0
	})
}

// A connection behind PgBouncer before 1.21 lacks statements that the driver has prepared.
func TestALostPreparedStatementNamesTheOption(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.PQ)
	db.SetMaxOpenConns(1)

	ib := db.New(t)
	require.OK(t, ib.Ready(t.Context()))
	db.Exec(t, "DEALLOCATE ALL")

	err := ib.Ready(t.Context())
	require.ErrorNames(t, err, "WithoutPreparedStatements")
}

type unwrappableConnector struct{ db *testdb.DB }

func (c unwrappableConnector) Driver() driver.Driver { return c }

func (c unwrappableConnector) Connect(context.Context) (driver.Conn, error) { return c.Open(c.db.DSN) }

func (c unwrappableConnector) Open(dsn string) (driver.Conn, error) {
	conn, err := c.db.Driver().Open(dsn)
	if err != nil {
		return nil, err
	}

	return unwrappableConn{conn.(contextConn)}, nil
}

type contextConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
}

type unwrappableConn struct{ contextConn }

func (c unwrappableConn) Unwrap() driver.Conn { return c.contextConn }
