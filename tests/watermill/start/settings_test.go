package start_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	unevenForeignKeys = "uneven-foreign-keys"
	sessionSetting    = "session-setting"
)

// setting is what a service sets with one Exec after sql.Open. In its texts, {schema} is the name of the test's schema.
type setting struct {
	statement string
	query     string // returns the setting's value
	parameter string // of the DSN
}

var (
	foreignKeys = setting{"PRAGMA foreign_keys = ON", "PRAGMA foreign_keys", "_pragma=foreign_keys(1)"}

	postgresSettings = map[string]setting{
		"time zone":   {"SET TIME ZONE 'Asia/Tokyo'", "SHOW timezone", "timezone=Asia/Tokyo"},
		"time offset": {"SET TIME ZONE 9", "SHOW timezone", "timezone=<%2B09>-09"},
		"search path": {"SET search_path = {schema}, public", "SELECT current_schemas(false)::text", "search_path={schema},public"},
		"role":        {"SET ROLE {schema}", "SELECT current_user", "role={schema}"},
	}
	mysqlSettings = map[string]setting{
		"time zone":     {"SET time_zone = '+09:00'", "SELECT @@time_zone", "time_zone=%27%2B09:00%27"},
		"sql_mode":      {"SET sql_mode = 'ANSI_QUOTES,NO_ZERO_DATE'", "SELECT @@sql_mode", "sql_mode=%27ANSI_QUOTES,NO_ZERO_DATE%27"},
		"empty mode":    {"SET sql_mode = ''", "SELECT @@sql_mode", "sql_mode=%27%27"},
		"character set": {"SET NAMES latin1", "SELECT @@character_set_client", "charset=latin1"},
		"database":      {"USE information_schema", "SELECT DATABASE()", "/information_schema"},
	}
)

// in returns the setting for a test's schema, and creates the role that it needs.
func (s setting) in(t *testing.T, db *testdb.DB) setting {
	t.Helper()

	if strings.HasPrefix(s.statement, "SET ROLE") {
		db.Exec(t, "CREATE ROLE "+db.Schema+" SUPERUSER")
		t.Cleanup(func() { db.Exec(t, "DROP OWNED BY "+db.Schema+"; DROP ROLE "+db.Schema) })
	}

	fill := strings.NewReplacer("{schema}", db.Schema).Replace

	return setting{fill(s.statement), s.query, fill(s.parameter)}
}

func anySetting(db *testdb.DB) setting {
	switch db.Engine.Dialect {
	case inbox.SQLite:
		return foreignKeys
	case inbox.MySQL:
		return mysqlSettings["time zone"]
	default:
		return postgresSettings["time zone"]
	}
}

func withParameter(db *testdb.DB, parameter string) string {
	if isDatabase := strings.HasPrefix(parameter, "/"); isDatabase {
		return strings.Replace(db.DSN, "/"+db.Schema+"?", parameter+"?", 1)
	}

	return db.DSN + "&" + parameter
}

// connector counts a pool's connections, and passes each new connection to its hook.
type connector struct {
	driver driver.Driver
	dsn    string
	hook   func(driver.Conn) error // may be nil
	opened atomic.Int64
}

func (c *connector) Driver() driver.Driver { return c.driver }

func (c *connector) Connect(context.Context) (driver.Conn, error) {
	c.opened.Add(1)

	conn, err := c.driver.Open(c.dsn)
	if err == nil && c.hook != nil {
		err = c.hook(conn)
	}

	return conn, err
}

// openPool opens a pool without connections on a test's database.
func openPool(t *testing.T, db *testdb.DB, dsn string) (*testdb.DB, *connector) {
	t.Helper()

	c := &connector{driver: db.Driver(), dsn: dsn}

	return db.WithPool(t, sql.OpenDB(c)), c
}

func newServiceWith(t *testing.T, pool *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	return (&service{Service: fixture.New(t, pool, opts...)}).withNewRouter(t)
}

func (s *service) withNewRouter(t *testing.T) *service {
	t.Helper()

	other := &service{s.Service, running.NewRouter(t)}
	other.router.AddPlugin(s.Inbox.Plugin)
	other.addBilling("orders", running.NewBroker())

	return other
}

// requireCured fails unless a service with the parameter in its DSN starts silently, and has the wanted value.
func requireCured(t *testing.T, db *testdb.DB, set setting, want []string) {
	t.Helper()

	pool, _ := openPool(t, db, withParameter(db, set.parameter))
	require.Equal(t, "the value on a new connection", pool.Lines(t, set.query), want)

	pool.Exec(t, set.statement) // the service may keep its statement
	newServiceWith(t, pool).requireStarts(t)
}

func TestForeignKeysOnOneConnection(t *testing.T) {
	t.Parallel()

	sqlite := []testdb.Engine{testdb.SQLite}

	testdb.ForEach(t, sqlite, "are refused until the DSN has them", func(t *testing.T, db *testdb.DB) {
		pool, _ := openPool(t, db, db.DSN)
		pool.Exec(t, foreignKeys.statement)

		s := newServiceWith(t, pool)
		err := s.start(t)
		s.requireRefused(t, err, `setting "foreign_keys"`, unevenForeignKeys, foreignKeys.parameter)
		require.ErrorNames(t, err, "_foreign_keys=1") // the build tag drivers rewrites the DSN to this parameter
		require.ErrorIs(t, s.withNewRouter(t).start(t), inbox.ErrRefused)

		requireCured(t, db, foreignKeys, []string{"1"})
	})

	testdb.ForEach(t, sqlite, "are refused after a migration", func(t *testing.T, db *testdb.DB) {
		pool, _ := openPool(t, db, db.DSN)
		s := newServiceWith(t, pool)
		pool.Exec(t, "PRAGMA foreign_keys = OFF; CREATE TABLE orders (id text); PRAGMA foreign_keys = ON")
		require.ErrorIs(t, s.start(t), inbox.ErrRefused)

		pool.Exec(t, "PRAGMA foreign_keys = OFF")
		require.OK(t, s.withNewRouter(t).start(t))
	})

	testdb.ForEach(t, sqlite, "may be waived", func(t *testing.T, db *testdb.DB) {
		pool, _ := openPool(t, db, db.DSN)
		pool.Exec(t, foreignKeys.statement)
		newServiceWith(t, pool, inbox.WithoutWarnings(unevenForeignKeys)).requireStarts(t)
	})
}

func TestAServersSettingOnOneConnection(t *testing.T) {
	t.Parallel()

	for server, c := range map[string]struct {
		engines  []testdb.Engine
		settings map[string]setting
	}{"PostgreSQL": {testdb.Postgres, postgresSettings}, "MySQL": {[]testdb.Engine{testdb.MySQL}, mysqlSettings}} {
		for name, set := range c.settings {
			testdb.ForEach(t, c.engines, "is logged until "+server+"'s DSN has the "+name, func(t *testing.T, db *testdb.DB) {
				set := set.in(t, db)
				pool, _ := openPool(t, db, db.DSN)
				pool.Exec(t, set.statement)
				want := pool.Lines(t, set.query)

				s := newServiceWith(t, pool)
				require.OK(t, s.start(t))
				require.OK(t, s.withNewRouter(t).start(t))
				s.Log.RequireWarnings(t, sessionSetting)
				require.Equal[any](t, "the parameter", s.Log.Errors()[0].Fields["dsn"], []string{set.parameter})

				requireCured(t, db, set, want)
			})
		}
	}

	testdb.ForEach(t, testdb.Postgres, "shares its line with the other settings", func(t *testing.T, db *testdb.DB) {
		pool, _ := openPool(t, db, db.DSN)
		pool.Exec(t, "SET TIME ZONE 'Asia/Tokyo'; SET search_path = "+db.Schema)

		s := newServiceWith(t, pool)
		require.OK(t, s.start(t))
		s.Log.RequireOneWarning(t, sessionSetting, "timezone=Asia/Tokyo search_path="+db.Schema)
	})

	testdb.ForEach(t, testdb.Servers, "may be silenced", func(t *testing.T, db *testdb.DB) {
		pool, _ := openPool(t, db, db.DSN)
		pool.Exec(t, anySetting(db).statement)
		newServiceWith(t, pool, inbox.WithoutWarnings(sessionSetting)).requireStarts(t)
	})
}

func TestAServiceWithEvenSettingsStarts(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "with a connector's hook and several routers", func(t *testing.T, db *testdb.DB) {
		pool, c := openPool(t, db, db.DSN)
		c.hook = func(conn driver.Conn) error {
			_, err := conn.(driver.ExecerContext).ExecContext(context.Background(), anySetting(db).statement, nil)

			return err
		}

		s := newServiceWith(t, pool)
		require.OK(t, running.Concurrently(4, func(int) error { return s.Inbox.Plugin(running.NewRouter(t)) }))
		s.requireStarts(t)
		s.withNewRouter(t).requireStarts(t)
	})

	testdb.ForEach(t, testdb.All, "with a pool of one connection", func(t *testing.T, db *testdb.DB) {
		set := anySetting(db)
		pool, c := openPool(t, db, db.DSN)
		pool.SetMaxOpenConns(1)
		pool.Exec(t, set.statement)
		want := pool.Lines(t, set.query)

		s := newServiceWith(t, pool)
		require.OK(t, s.Inbox.Plugin(running.NewRouter(t)))
		require.Equal(t, "waits for a connection", pool.Stats().WaitCount, 0)

		s.requireStarts(t)
		require.Equal(t, "the setting", pool.Lines(t, set.query), want)
		require.Equal(t, "connections", c.opened.Load(), 1)
	})

	// On MySQL, the DSN's database looks like a chosen setting.
	engines := []testdb.Engine{testdb.PQ, testdb.PGX, testdb.SQLite}

	testdb.ForEach(t, engines, "without a second connection if it has chosen nothing", func(t *testing.T, db *testdb.DB) {
		pool, c := openPool(t, db, db.DSN)
		require.OK(t, fixture.New(t, pool).Inbox.Plugin(running.NewRouter(t)))
		require.Equal(t, "connections", c.opened.Load(), 1)
	})

	for statement, engines := range map[string][]testdb.Engine{
		"SELECT pg_catalog.set_config('search_path', '', false)": testdb.Postgres,
		"SET search_path = public":                               testdb.Postgres,
		"SET NAMES utf8":                                         {testdb.MySQL},
	} {
		testdb.ForEach(t, engines, "after the harmless "+statement, func(t *testing.T, db *testdb.DB) {
			pool, _ := openPool(t, db, db.DSN)
			pool.Exec(t, statement)
			newServiceWith(t, pool).requireStarts(t)
		})
	}
}

func TestTheComparisonOfSettings(t *testing.T) {
	t.Parallel()

	waivers := inbox.WithoutWarnings(unevenForeignKeys, sessionSetting)

	for _, limit := range []int{1, 2} {
		sentence := fmt.Sprint("leaves only the configured connection under an idle limit of ", limit)

		testdb.ForEach(t, testdb.All, sentence, func(t *testing.T, db *testdb.DB) {
			set := anySetting(db)
			pool, c := openPool(t, db, db.DSN)
			pool.SetMaxIdleConns(limit)
			pool.Exec(t, set.statement)
			want := pool.Lines(t, set.query)

			require.OK(t, fixture.New(t, pool, waivers).Inbox.Plugin(running.NewRouter(t)))
			require.Equal(t, "opened connections", c.opened.Load(), 2)
			require.Equal(t, "the setting", pool.Lines(t, set.query), want)
		})
	}

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "keeps a lock on the pool while several routers start", func(t *testing.T, db *testdb.DB) {
		for n := range 30 {
			pool, _ := openPool(t, db, db.DSN)
			pool.SetMaxIdleConns(20)

			ib, lock := fixture.New(t, pool).Inbox, fmt.Sprint(db.Schema, "_", n)
			pool.Int(t, "SELECT GET_LOCK('"+lock+"', 0)")

			require.OK(t, running.Concurrently(3, func(int) error { return ib.Plugin(running.NewRouter(t)) }))
			require.Equal(t, "the lock is free", db.Int(t, "SELECT IS_FREE_LOCK('"+lock+"')"), 0)
			require.OK(t, pool.Close())
		}
	})

	testdb.ForEach(t, testdb.All, "holds up no request, and waits 2 s for a connection", func(t *testing.T, db *testdb.DB) {
		set := anySetting(db)
		pool, c := openPool(t, db, db.DSN)
		pool.SetMaxOpenConns(2)
		pool.Exec(t, set.statement)
		want := pool.Lines(t, set.query)
		s := fixture.New(t, pool)

		var hang sync.Mutex

		hang.Lock()
		defer hang.Unlock()

		c.hook = func(conn driver.Conn) error {
			hang.Lock()
			defer hang.Unlock()

			_ = conn.Close() // the test has ended

			return driver.ErrBadConn
		}

		router := running.NewRouter(t)
		checked := running.Go(func() error { return s.Inbox.Plugin(router) })

		require.Eventually(t, "the plugin connects", func() bool { return c.opened.Load() == 2 })

		began := time.Now()

		require.Equal(t, "the setting in a request", pool.Lines(t, set.query), want)
		require.Equal(t, "the request has ended before the wait", time.Since(began) < 1500*time.Millisecond, true)

		require.OK(t, require.AwaitWithin(t, 4*time.Second, "the plugin", checked))
		s.Log.RequireWarnings(t)
	})

	testdb.ForEach(t, testdb.Servers, "neither awaits nor closes a slow connection", func(t *testing.T, db *testdb.DB) {
		set := anySetting(db)
		pool, line := db.ThroughWire(t)
		pool.Exec(t, set.statement)
		want := pool.Lines(t, set.query)
		s := fixture.New(t, pool)

		if db.Engine.Dialect == inbox.MySQL {
			line.DelayOnce("@@global.time_zone", 5*time.Second)
		} else {
			line.DelayOnce("reset_val", 5*time.Second)
		}

		require.OK(t, s.Inbox.Plugin(running.NewRouter(t)))
		require.Equal(t, "connections that still wait", pool.Stats().InUse, 1)

		require.Eventually(t, "the connection returns", func() bool { return pool.Stats().InUse == 0 })
		require.Equal(t, "the setting", pool.Lines(t, set.query), want)
	})
}
