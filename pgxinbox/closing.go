package pgxinbox

import (
	"database/sql"
	"reflect"

	"github.com/jackc/pgx/v5/pgxpool"
)

// closeWith closes the inbox's database and its Inbox.DB when the user closes pool. Each has a goroutine, and the
// inbox's timers stop retrying only on a closed database. If pgx changes its internals, both stay open.
func closeWith(pool *pgxpool.Pool, db, joined *sql.DB) {
	closing := closingOf(pool)
	if closing == nil {
		return
	}

	go func() {
		<-closing

		// A busy db passes its connections from one caller to the next, so the pool might never get them back.
		_ = db.Close()

		// This second call only waits for the first, and thus for the running handlers, which may still use joined.
		pool.Close()

		_ = joined.Close()
	}()
}

// closingOf returns the channel that pool closes at the start of Close, or nil if it has no such field. pgxpool has no
// hook for Close: BeforeClose sees only connections, and an idle pool may have none.
func closingOf(pool *pgxpool.Pool) <-chan struct{} {
	field := reflect.ValueOf(pool).Elem().FieldByName("closeChan")
	if !field.IsValid() {
		return nil
	}

	readable := reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
	closing, _ := reflect.TypeAssert[chan struct{}](readable)

	return closing
}
