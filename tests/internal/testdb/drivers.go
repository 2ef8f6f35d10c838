//go:build drivers

package testdb

import (
	"database/sql"
	"database/sql/driver"
	"regexp"

	"github.com/XSAM/otelsql"
	"github.com/mattn/go-sqlite3"
)

// With the build tag drivers, every suite runs under otelsql, and SQLite uses mattn/go-sqlite3. See .ci/run drivers.
func init() {
	sql.Register("mattn", mattnDriver{})

	SQLite.Driver = "mattn"

	for _, e := range []*Engine{&PQ, &PGX, &SQLite, &MySQL} {
		traced, err := otelsql.Register(e.Driver)
		if err != nil {
			panic(err)
		}

		e.Driver = traced
	}

	All, Servers = []Engine{PQ, PGX, SQLite, MySQL}, []Engine{PQ, PGX, MySQL}
}

// mattnDriver opens mattn/go-sqlite3 with a DSN in the form of modernc.org/sqlite.
type mattnDriver struct{}

var pragma = regexp.MustCompile(`_pragma=(\w+)\((\w+)\)`)

func (mattnDriver) Open(dsn string) (driver.Conn, error) {
	return new(sqlite3.SQLiteDriver).Open(pragma.ReplaceAllString(dsn, "_$1=$2"))
}
