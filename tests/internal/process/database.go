package process

import (
	"database/sql"

	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Database tells a child process where its test's database is. A spec embeds it.
type Database struct {
	Engine      testdb.Engine
	DSN, Schema string
}

// DatabaseOf describes db for a child process.
func DatabaseOf(db *testdb.DB) Database {
	return Database{Engine: db.Engine, DSN: db.DSN, Schema: db.Schema}
}

// Open opens the database in the child process. The pool has the defaults of database/sql.
func (d Database) Open() (*testdb.DB, error) {
	pool, err := sql.Open(d.Engine.Driver, d.DSN)
	if err != nil {
		return nil, err
	}

	return &testdb.DB{DB: pool, Engine: d.Engine, DSN: d.DSN, Schema: d.Schema}, nil
}
