package testdb

import (
	"regexp"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

var hostAndPort = regexp.MustCompile(`[\w.-]+:\d+`)

// ThroughWire opens a second pool on the database. Its connections pass through the returned wire, which the test can cut.
func (db *DB) ThroughWire(t testing.TB) (*DB, *wire.Wire) {
	t.Helper()

	location := db.DSN[strings.Index(db.DSN, "@")+1:] // without "user:password", which can look like an address
	server := hostAndPort.FindString(location)

	line, err := wire.New(server)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, line.Close()) })

	return Reopen(t, db.Engine, strings.Replace(db.DSN, server, line.Addr(), 1), db.Schema), line
}
