package remedies_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// outageFailures are the names of the lines that the inbox may log in any outage.
var outageFailures = []string{
	"database-outage", "poll-failed", "lease-failed", "renewal-failed", "completion-failed", "store-failed",
	"upkeep-lease-failed", "upkeep-failed",
}

// outage takes a pool's database away once.
type outage struct {
	length time.Duration
	unplug func() (plugIn func())

	once    sync.Once
	running sync.WaitGroup
}

// begin returns when the database is away. Later calls do nothing.
func (o *outage) begin() {
	o.once.Do(func() {
		plugIn := o.unplug()

		o.running.Go(func() {
			<-time.After(o.length)
			plugIn()
		})
	})
}

// await returns when no outage is running.
func (o *outage) await() { o.running.Wait() }

// openWithOutage opens a second pool on a database. A server's outage cuts all connections. In SQLite's outage the
// file cannot be opened, while running transactions continue.
func openWithOutage(t *testing.T, db *testdb.DB) (*testdb.DB, *outage) {
	t.Helper()

	const idle = 20

	o := &outage{length: 300 * time.Millisecond}
	defer t.Cleanup(o.await)

	if db.Engine != testdb.SQLite {
		pool, line := db.ThroughWire(t)
		o.unplug = line.Unplug

		return pool, o
	}

	file := &volume{driver: db.Driver(), dsn: db.DSN, missing: filepath.Join(t.TempDir(), "unmounted", "test.db")}
	pool := db.WithPool(t, sql.OpenDB(file))
	pool.SetMaxIdleConns(idle)

	o.unplug = func() func() {
		file.away.Store(true)
		pool.SetMaxIdleConns(0)

		return func() {
			file.away.Store(false)
			pool.SetMaxIdleConns(idle)
		}
	}

	return pool, o
}

// volume opens a SQLite file that can go away.
type volume struct {
	driver       driver.Driver
	dsn, missing string
	away         atomic.Bool
}

func (v *volume) Driver() driver.Driver { return v.driver }

func (v *volume) Connect(context.Context) (driver.Conn, error) {
	if v.away.Load() {
		return v.driver.Open(v.missing)
	}

	return v.driver.Open(v.dsn)
}
