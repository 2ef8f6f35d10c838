//go:build linux && !sharedservers

package outages_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/XSAM/otelsql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// startStandby starts a server that was stopped as a standby, which is read-only.
func startStandby(t *testing.T, server *servers.Postgres) {
	t.Helper()

	require.OK(t, server.Stop(t.Context()))

	signal := filepath.Join(filepath.Dir(server.LogFile()), "data", "standby.signal")
	require.OK(t, os.WriteFile(signal, nil, 0o644))
	require.OK(t, server.Start(t.Context()))
}

// pooled is pgx on a pgxpool, which keeps the connections instead of database/sql.
var pooled = testdb.Engine{Name: "postgres_pgxpool", Driver: testdb.PGX.Driver, Dialect: testdb.PGX.Dialect}

// usePool has a database share a pgxpool, under a tracing wrapper.
func usePool(t *testing.T, db *testdb.DB) {
	t.Helper()

	pool, err := pgxpool.New(t.Context(), db.DSN)
	require.OK(t, err)
	t.Cleanup(pool.Close)

	db.DB = otelsql.OpenDB(stdlib.GetPoolConnector(pool))
	db.SetMaxIdleConns(0)
	db.SetMaxOpenConns(int(pool.Config().MaxConns))
	t.Cleanup(func() { db.Close() })
}

// river 1225, go-libs 601
func TestAFailoverThatLeavesConnectionsToAStandbyNeedsNoRestart(t *testing.T) {
	t.Parallel()

	for _, stores := range map[string]bool{"same transaction": false, "stored": true} {
		for _, driver := range append(slices.Clip(drivers), pooled) {
			name := driver.Name
			if stores {
				name += ", stored"
			}

			if !running.All() && stores != (driver == testdb.PGX) {
				continue // each of them has two servers
			}

			t.Run(name, func(t *testing.T) {
				t.Parallel()

				before, after := servers.NewPostgres(t.TempDir()), startPostgres(t)
				t.Cleanup(func() { require.OK(t, before.Stop(context.Background())) })
				require.OK(t, before.Start(t.Context()))

				line := newWire(t, hostOf(t, after.Addr()))
				s := &service{Service: &fixture.Service{Log: fixture.NewLog()}, topic: "orders"}

				// The same tables on both servers.
				primary := testdb.OpenOn(t, driver, after.Addr())
				primary.EffectsTable(t)
				primary.New(t)

				standby := testdb.Reopen(t, driver, before.Addr(), primary.Schema)
				standby.Exec(t, "CREATE SCHEMA "+primary.Schema)
				standby.EffectsTable(t)
				standby.New(t)
				startStandby(t, before)

				db := testdb.Reopen(t, driver, through(t, before.Addr(), line), primary.Schema)
				db.SetMaxIdleConns(20)
				s.DB = db

				if driver == pooled {
					usePool(t, db)
				}

				s.Inbox = db.NewUnmigrated(t, inbox.WithLogger(s.Log))

				broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, s.Log)

				var sub message.Subscriber = broker
				if stores {
					sub = s.storing(t, broker)
				}

				s.run(t, sub)
				clients.Publish(t, broker, s.topic, "first")
				require.Eventually(t, "an event is handled", func() bool { return len(primary.Effects(t)) == 1 })

				line.LeadTo(hostOf(t, before.Addr()))
				line.Cut()
				clients.Publish(t, broker, s.topic, running.Numbered("e%d", 20)...)
				require.Eventually(t, "the service notices", func() bool { return s.Log.Count(away) == 1 })

				line.LeadTo(hostOf(t, after.Addr())) // the connections to the standby remain
				require.Eventually(t, "everything is handled", func() bool { return len(primary.Effects(t)) == 21 })
				s.stop()
				primary.RequireOnce(t, append(running.Numbered("e%d", 20), "first")...)
			})
		}
	}
}
