//go:build linux && !sharedservers

package proxies_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// unprepared has the drivers, configured for a proxy that may use another connection for each transaction.
var unprepared = []struct {
	name     string
	engine   testdb.Engine
	settings string
	// oneTrip means that a statement with arguments is sent in one round trip, so that no other client's statement can
	// come in between.
	oneTrip bool
}{
	{"lib pq", testdb.PQ, "", false},
	{"lib pq with binary_parameters", testdb.PQ, "&binary_parameters=yes", true},
	{"pgx with cache_describe", testdb.PGX, "&default_query_exec_mode=cache_describe", true},
	{"pgx with exec", testdb.PGX, "&default_query_exec_mode=exec", true},
	{"pgx with simple_protocol", testdb.PGX, "&default_query_exec_mode=simple_protocol", true},
}

// startProxy starts a PgBouncer for the shared PostgreSQL server, and returns its DSN.
func startProxy(t *testing.T) string {
	t.Helper()

	proxy := servers.NewPgBouncer(t.TempDir(), servers.Addr(t, "postgres"))

	t.Cleanup(func() { require.OK(t, proxy.Stop(context.Background())) })
	require.OK(t, proxy.Start(t.Context()))

	return proxy.Addr()
}

func openThrough(t *testing.T, proxy string, engine testdb.Engine, settings string) *testdb.DB {
	t.Helper()

	db := testdb.OpenOn(t, engine, proxy+settings)
	db.EffectsTable(t)

	return db
}

func TestPgBouncer(t *testing.T) {
	t.Parallel()

	for _, way := range unprepared {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()

			db := openThrough(t, startProxy(t), way.engine, way.settings)

			require.Equal(t, "search_path", db.Lines(t, "SHOW search_path"), []string{"pg_catalog"})

			var (
				runs atomic.Int32
				ib   = newInbox(t, db, inbox.WithoutPreparedStatements()) // also migrates through the proxy
				h    = charge(db, &runs)
			)

			// The first delivery is new, the others are duplicates. All return the output of the first.
			for range 3 {
				outputs, err := deliver(ib, h, "first")
				require.OK(t, err)
				require.Equal(t, "outputs", len(outputs), 1)
				require.Equal(t, "output", outputs[0].UUID, "receipt of first")
			}

			require.Equal(t, "runs", runs.Load(), 1)

			// There are more clients than the proxy has connections, and every event is delivered four times.
			ids := running.Numbered("event-%d", 8*servers.PgBouncerPoolSize)

			require.OK(t, together(ids, 4, func(id string) error {
				outputs, err := deliver(ib, h, id)
				if err == nil && (len(outputs) != 1 || outputs[0].UUID != "receipt of "+id) {
					err = errors.New("a delivery of " + id + " has other outputs")
				}

				return err
			}))
			requireAllOnce(t, db, append(ids, "first")...)

			forgotten, err := ib.Forget(t.Context(), inbox.Event{Consumer: "billing", ID: "first"})
			require.OK(t, err)
			require.Equal(t, "forgotten", forgotten, true)
		})
	}

	t.Run("32 deliveries of one event on 4 connections have one effect", func(t *testing.T) {
		t.Parallel()

		db := openThrough(t, startProxy(t), testdb.PQ, "")

		var (
			runs atomic.Int32
			ib   = newInbox(t, db, inbox.WithoutPreparedStatements())
		)

		require.OK(t, deliverTogether(ib, charge(db, &runs), []string{"e1"}, 32))
		require.Equal(t, "runs", runs.Load(), 1)
		requireAllOnce(t, db, "e1")
	})
}

// This shows why the option is needed. PgBouncer before 1.21 does not know about prepared statements, so a transaction
// may use the name of a statement that was prepared on another connection.
func TestPgBouncerWithPreparedStatements(t *testing.T) {
	t.Parallel()

	for _, engine := range []testdb.Engine{testdb.PQ, testdb.PGX} {
		t.Run(engine.Name+" may fail, but every event is handled once", func(t *testing.T) {
			t.Parallel()

			proxy := startProxy(t)
			db := openThrough(t, proxy, testdb.PQ, "")
			correct := newInbox(t, db, inbox.WithoutPreparedStatements())

			wrong := testdb.Reopen(t, engine, proxy, db.Schema).NewUnmigrated(t, asBilling)

			var (
				runs   atomic.Int32
				failed atomic.Int32
				h      = charge(db, &runs)
				ids    = running.Numbered("event-%d", 64)
			)

			// An inbox whose look at the database fails, too, holds its messages.
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()

			require.OK(t, together(ids, 4, func(id string) error {
				if _, err := wrong.Middleware(h)(message.NewMessageWithContext(ctx, id, nil)); err != nil {
					failed.Add(1)
				}

				return nil
			}))

			t.Logf("%d of 256 deliveries failed", failed.Load()) // none if PgBouncer supports prepared statements

			require.OK(t, deliverTogether(correct, h, ids, 1)) // as the broker's redeliveries
			requireAllOnce(t, db, ids...)
		})
	}
}
