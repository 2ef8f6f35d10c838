package testdb

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
)

// SetDeadAt moves the DeadAt of the events with these ids, which must be dead letters, to a whole second.
func (db *DB) SetDeadAt(t testing.TB, at time.Time, ids ...string) {
	t.Helper()

	key, value := "key", fmt.Sprintf("to_timestamp(%d)", at.Unix())

	switch db.Engine.Dialect {
	case inbox.SQLite:
		value = fmt.Sprint(at.Unix() * 1000)
	case inbox.MySQL:
		key, value = "`key`", "'"+at.UTC().Format(time.DateTime)+"'"
	}

	db.Exec(t, fmt.Sprintf("UPDATE %s SET dead_at = %s WHERE %s IN (SELECT %[3]s FROM %s WHERE event_id IN ('%s'))",
		db.Table("inbox_payloads"), value, key, db.Table("inbox"), strings.Join(ids, "', '")))
}
