package ordinary_test

import (
	"context"
	"database/sql"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func newIdleRouter(t *testing.T, ib *inbox.Inbox) *message.Router {
	t.Helper()

	router := running.NewRouter(t)
	router.AddPlugin(ib.Plugin)
	router.AddMiddleware(ib.Middleware)
	router.AddConsumerHandler("billing", "orders", running.NewPubSub(t), func(*message.Message) error { return nil })

	return router
}

func TestForgottenMigrate(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "is logged", func(t *testing.T, db *testdb.DB) {
		log := fixture.NewLog()
		ib := db.NewUnmigrated(t, inbox.WithLogger(log))

		require.ErrorIs(t, newIdleRouter(t, ib).Run(t.Context()), inbox.ErrNotMigrated)
		log.RequireOneWarning(t, "unmigrated-upkeep")
		require.ErrorIs(t, log.Errors()[0].Err, inbox.ErrNotMigrated)

		require.OK(t, ib.Migrate(t.Context()))

		stop := running.Run(t, newIdleRouter(t, ib))
		stop()
		log.RequireOneWarning(t)
	})
}

func TestShutdownEndsWhileSQLiteIsLocked(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.SQLite)
	ib := db.New(t, inbox.WithLogger(fixture.NewLog()))
	db.SetMaxOpenConns(1)
	db.Exec(t, "PRAGMA busy_timeout = 500")

	holder := testdb.Reopen(t, db.Engine, db.DSN, db.Schema).Hold(t, "INSERT INTO effects (event) VALUES ('lock')")

	closeRouter := running.Run(t, newIdleRouter(t, ib))
	cancelRun := fixture.StartUpkeep(t, ib)

	require.Eventually(t, "the only connection to wait for the lock", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()

		return db.PingContext(ctx) != nil
	})
	closeRouter()
	cancelRun()
	require.OK(t, holder.Rollback())
}

// newUnreachableInbox returns an inbox whose server never answers.
func newUnreachableInbox(t *testing.T, engine testdb.Engine) *inbox.Inbox {
	t.Helper()

	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.OK(t, err)

	dsn := "postgres://tenant@" + listener.Addr().String() + "/shop?sslmode=disable"
	if engine == testdb.MySQL {
		dsn = "tenant@tcp(" + listener.Addr().String() + ")/shop"
	}

	db, err := sql.Open(engine.Driver, dsn)
	require.OK(t, err)
	t.Cleanup(func() {
		require.OK(t, listener.Close())
		require.OK(t, db.Close())
	})

	ib, err := inbox.New(db, engine.Dialect, inbox.WithLogger(fixture.NewLog()))
	require.OK(t, err)

	return ib
}

func TestUnreachableTenantsDelayNoOtherTenant(t *testing.T) {
	t.Parallel()

	const unreachable = 40 // with a plugin each, the start would take far longer than require.Patience

	db := testdb.OpenWithEffects(t, testdb.SQLite)
	log := fixture.NewLog()
	healthy := db.New(t, inbox.WithLogger(log))

	inboxes := map[string]*inbox.Inbox{"healthy": healthy}
	for i := range unreachable {
		inboxes[strconv.Itoa(i)] = newUnreachableInbox(t, testdb.Servers[i%len(testdb.Servers)])
	}

	broker := running.NewPubSub(t)
	router := running.NewRouter(t)
	router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		return db.WriteEffectInTx(msg.Context(), msg.UUID)
	})

	ctx := t.Context()
	ended := running.Go(func() error { return runTenants(ctx, router, inboxes) })

	require.Await(t, "the router's start", router.Running())

	for range 2 {
		msg := message.NewMessage("order-1", nil)
		msg.Metadata.Set("tenant", "healthy")
		running.Publish(t, broker, "orders", msg)
	}

	require.Eventually(t, "the healthy tenant's heartbeat", func() bool {
		processes, err := healthy.Processes(ctx)

		return err == nil && len(processes) == 1
	})

	require.OK(t, router.Close())
	require.OK(t, require.Await(t, "the service's end", ended))
	db.RequireOnce(t, "order-1")
	log.RequireWarnings(t)
}
