package testdb

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

const (
	txLock = "&_txlock=immediate"

	// sqliteSettings are the README's settings, with a longer timeout for busy machines. Like the tests' servers, SQLite
	// does not sync to disk.
	sqliteSettings = "?_pragma=journal_mode(wal)&_pragma=synchronous(off)&_pragma=busy_timeout(10000)" + txLock
)

func openSQLite(t testing.TB, e Engine) *DB {
	t.Helper()
	t.Attr(servers.UsedAttr, "sqlite")

	dir := t.TempDir()

	// Closing a pool does not wait for a connection that is being opened, which creates the files again.
	t.Cleanup(func() {
		require.Eventually(t, "the database is removed", func() bool { return os.RemoveAll(dir) == nil })
	})

	// The folder of a subtest with an empty or repeated name has a "#", at which SQLite would end the path.
	path := strings.ReplaceAll(filepath.Join(dir, "test.db"), "#", "%23")

	return open(t, e, "file:"+path+sqliteSettings, "main")
}

// WithoutTxLock opens the same database without the README's _txlock=immediate, which only SQLite has. Other engines keep db.
func (db *DB) WithoutTxLock(t testing.TB) *DB {
	t.Helper()

	if !db.HasTxLock() {
		return db
	}

	return open(t, db.Engine, strings.Replace(db.DSN, txLock, "", 1), db.Schema)
}

// WithBusyTimeout opens the same database with another limit for the wait for SQLite's write lock.
func (db *DB) WithBusyTimeout(t testing.TB, limit time.Duration) *DB {
	t.Helper()

	setting := fmt.Sprintf("busy_timeout(%d)", limit.Milliseconds())

	return open(t, db.Engine, strings.Replace(db.DSN, "busy_timeout(10000)", setting, 1), db.Schema)
}

// HoldWriteLock takes SQLite's write lock, as a running handler does, until release is called or the test ends.
func (db *DB) HoldWriteLock(t testing.TB) (release func()) {
	t.Helper()

	tx, err := db.BeginTx(context.Background(), nil)
	require.OK(t, err)

	release = func() { _ = tx.Rollback() } // a second call fails
	t.Cleanup(release)
	require.OK(t, db.WriteEffect(context.Background(), tx, "never committed"))

	return release
}

// HasTxLock reports whether each BeginTx takes SQLite's write lock.
func (db *DB) HasTxLock() bool { return strings.Contains(db.DSN, txLock) }

var repeatsWithoutTxLock bool

// RepeatWithoutTxLock makes [ForEach] run SQLite's subtests a second time, on [DB.WithoutTxLock]. Call it in TestMain.
func RepeatWithoutTxLock() { repeatsWithoutTxLock = true }
