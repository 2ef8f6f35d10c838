package bridge

import (
	"database/sql"

	"github.com/watermill-inbox/inbox/internal/base/inspect"
	"github.com/watermill-inbox/inbox/internal/store/gate"
)

// Source is the pool from which a sql.DB takes its connections. It repeats [gate.Source], which documents the methods,
// so that a change there cannot break a released module unnoticed.
type Source interface {
	Stats() sql.DBStats
	Waiters() (n int, isKnown bool)
}

// ShareSource returns a function that makes the inboxes on db share out the connections of source. Call that function
// before the first inbox.New on db.
func ShareSource(source Source) (attach func(db *sql.DB)) { return gate.ShareSource(source) }

// PrivateField is [inspect.Private].
func PrivateField[T any](owner any, path ...string) *T { return inspect.Private[T](owner, path...) }
