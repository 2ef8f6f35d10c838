//go:build linux && !sharedservers

package risks_test

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestCheckOfBinlogFormat(t *testing.T) {
	t.Parallel()

	db := start(t, testdb.MySQL, servers.NewMariaDB(t.TempDir(), "--log-bin=binlog", "--binlog-format=MIXED"))
	require.Equal(t, "finding for MIXED", check(t, db.New(t))["binlog_format"], "")

	db.Exec(t, "SET GLOBAL binlog_format = 'STATEMENT'")
	requireFinding(t, connect(t, db, db.DSN), "binlog_format", "STATEMENT")
}
