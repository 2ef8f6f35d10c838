package sqlite

import (
	"database/sql/driver"
	"errors"
	"io"
	"reflect"
	"sync/atomic"

	"github.com/watermill-inbox/inbox/internal/store"
)

// ClassifyError goes by the primary result code, https://www.sqlite.org/rescode.html. There is none for a missing table, which is
// the only reason why a statement of the inbox could be wrong.
func (Engine) ClassifyError(err error) store.Meaning {
	var coded interface{ Code() int }
	if !errors.As(err, &coded) {
		return store.Other
	}

	switch coded.Code() & 0xff {
	case 1: // SQLITE_ERROR
		return store.Missing
	case 5, 6: // SQLITE_BUSY, SQLITE_LOCKED
		return store.Conflict
	case 10, 13: // SQLITE_IOERR, which a full disk also causes; SQLITE_FULL
		return store.DiskFull
	case 14: // SQLITE_CANTOPEN
		return store.Outage
	default:
		return store.Other
	}
}

// WaitsForServer returns false: the database is in the same process.
func (Engine) WaitsForServer(driver.Driver) bool { return false }

// Interrupter returns nil.
func (Engine) Interrupter(any) io.Closer { return nil }

// refuseCommits has SQLite roll back instead of committing on a connection, unless the inbox commits. SQLite ends a transaction by
// itself if the context of a write ends while it runs. What a handler then wrote would be committed at once, at each delivery.
//
// modernc.org/sqlite has a method for the hook, https://www.sqlite.org/c3ref/commit_hook.html, with a function type of its own. That of
// mattn/go-sqlite3 keeps each function until the connection is closed.
func refuseCommits(driverConn any, except *atomic.Bool) {
	conn := reflect.ValueOf(driverConn)
	if conn.Kind() != reflect.Pointer || conn.Type().Elem().PkgPath() != "modernc.org/sqlite" {
		return
	}

	register := conn.MethodByName("RegisterCommitHook")
	if !register.IsValid() { // before v1.40
		return
	}

	hook := register.Type().In(0)
	register.Call([]reflect.Value{reflect.MakeFunc(hook, func([]reflect.Value) []reflect.Value {
		refuses := 1
		if except.Load() {
			refuses = 0
		}

		return []reflect.Value{reflect.ValueOf(refuses).Convert(hook.Out(0))}
	})})
}
