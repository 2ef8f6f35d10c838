//go:build linux && !sharedservers

package mysql_test

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// While the server is away, read-only as after a failover, or has no prepared statements left, messages wait for it.
func TestServerThatGoesAway(t *testing.T) {
	t.Parallel()

	db, server := openOnPrivateServer(t)
	db.Exec(t, "CREATE USER billing")
	db.Exec(t, "GRANT ALL ON "+db.Schema+".* TO billing") // an administrator could write to a read-only server

	service := testdb.Reopen(t, db.Engine, "billing"+db.DSN[len("root"):], db.Schema)
	logger := fixture.NewLog()
	ib := service.New(t, fixture.Consumer("billing"), inbox.WithLogger(logger))
	handler := ib.Middleware(writing(db))

	require.Equal(t, "failures", deliver(t, handler, "e1"), 0)

	began := time.Now()

	for i, outage := range []struct {
		name       string
		begin, end func()
	}{
		{"read-only", func() { db.Exec(t, "SET GLOBAL read_only = 1") }, func() { db.Exec(t, "SET GLOBAL read_only = 0") }},
		{"out of statements", func() { db.Exec(t, "SET GLOBAL max_prepared_stmt_count = 0") }, func() { db.Exec(t, "SET GLOBAL max_prepared_stmt_count = DEFAULT") }},
		{"killed", func() { require.OK(t, server.Kill()) }, func() { require.OK(t, server.Start(t.Context())) }},
	} {
		name := outage.name
		outage.begin()

		failures := running.Go(func() int { return deliver(t, handler, name+"1", name+"2", name+"3") })

		require.Eventually(t, "it says that it waits", func() bool { return len(logger.Errors()) > i })
		require.Equal(t, "deliveries that ended while it was "+name, len(failures), 0)
		outage.end()
		require.Equal(t, "failures", require.Await(t, "the deliveries", failures), 0)
	}

	if lines, most := len(logger.Errors()), 3+int(time.Since(began).Minutes()); lines > most {
		t.Errorf("there are %d lines in the log, want one for each outage and minute, %d", lines, most)
	}

	db.RequireOnce(t, "e1", "read-only1", "read-only2", "read-only3",
		"out of statements1", "out of statements2", "out of statements3", "killed1", "killed2", "killed3")
}
