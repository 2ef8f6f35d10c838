// Package failover_test runs the README's service, with WithTxTimeout and without Retry, while its database stops answering.
package failover_test

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// There is no check for leaks, because pgx keeps closing a silent connection for 15 s.
func TestMain(m *testing.M) {
	running.SetParallel(8) // the tests mostly wait for timeouts
	m.Run()
}

const (
	handlerTimeout = 2 * time.Second
	txTimeout      = 3 * time.Second
	probeTimeout   = 5 * time.Second

	smallPool = 12 // the background work also takes connections, and the probe needs an idle one to notice a silence
	largePool = 30 // a probe for each connection would exceed require.Patience
)

var engines = []testdb.Engine{testdb.PGX, testdb.Pipelined, testdb.PQ, testdb.MySQL}

type shop struct {
	*fixture.Service

	t        *testing.T
	direct   *testdb.DB
	line     *wire.Wire
	orders   running.Broker
	poisoned func() []*message.Message
	calls    atomic.Int64

	probeTimeout  time.Duration
	withoutPlugin bool // so that no background work changes the number of idle connections
}

func wired(t *testing.T, db *testdb.DB) *shop {
	t.Helper()

	if db.Engine == testdb.MySQL { // whose driver cannot interrupt a commit or a rollback
		db.DSN += "&readTimeout=6s"
	}

	through, line := db.ThroughWire(t)
	through.SetMaxIdleConns(largePool)

	return &shop{Service: &fixture.Service{DB: through}, t: t, direct: db, line: line, orders: running.NewBroker(), probeTimeout: probeTimeout}
}

// start runs a handler that calls before, writes an effect, and calls after. The pool has all its connections open.
func (s *shop) start(size int, before, after func(context.Context), opts ...inbox.Option) {
	t := s.t
	s.SetMaxOpenConns(size)

	s.SetDuration(t, "ProbeTimeout", s.probeTimeout)
	s.Service = fixture.New(t, s.DB, append(opts, inbox.WithTxTimeout(txTimeout))...)

	poisonTopic, router := running.NewPubSub(t), running.NewRouter(t)
	s.poisoned = running.Collect(t, poisonTopic, "poison")

	poisonQueue, err := middleware.PoisonQueue(poisonTopic, "poison")
	require.OK(t, err)

	router.AddMiddleware(inbox.FailuresOnly(poisonQueue), s.Inbox.Middleware, middleware.Timeout(handlerTimeout))

	if !s.withoutPlugin {
		router.AddPlugin(s.Inbox.Plugin)
	}

	router.AddConsumerHandler("billing", "orders", s.orders, func(msg *message.Message) error {
		s.calls.Add(1)

		before(msg.Context())
		defer after(msg.Context())

		return s.Write(msg.Context(), msg.UUID)
	})
	running.Run(t, router)
	t.Cleanup(s.line.Cut)

	conns := make([]*sql.Conn, size)
	for i := range conns {
		conns[i], err = s.Conn(t.Context())
		require.OK(t, err)
	}

	for _, conn := range conns {
		require.OK(t, conn.Close())
	}
}

func nothing(context.Context) {}

func once(fn func()) func(context.Context) {
	first := sync.OnceFunc(fn)

	return func(context.Context) { first() }
}

func (s *shop) requireHandled() {
	s.t.Helper()

	s.orders.DeliverIDs(s.t, "1")
	s.orders.DeliverIDs(s.t, "2")
	require.Equal(s.t, "poisoned", running.UUIDs(s.poisoned()), nil)
	s.direct.RequireOnce(s.t, "1", "2")
}

// https://github.com/lib/pq/issues/620
func TestASilentFailoverPoisonsNothing(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, engines, "with many idle connections", func(t *testing.T, db *testdb.DB) {
		s := wired(t, db)
		s.start(largePool, nothing, nothing)
		s.line.Vanish()
		s.requireHandled()
	})

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "on a pgx pool", func(t *testing.T, db *testdb.DB) {
		s := wired(t, db)

		config, err := pgxpool.ParseConfig(s.DSN)
		require.OK(t, err)

		config.MaxConns = largePool

		pool, err := pgxpool.NewWithConfig(t.Context(), config)
		require.OK(t, err)
		t.Cleanup(pool.Close)

		s.DB.DB = testdb.OnPool(pool)
		s.start(largePool, nothing, nothing, inbox.WithoutPreparedStatements())
		s.line.Vanish()
		s.requireHandled()
	})

	testdb.ForEach(t, engines, "in a handler", func(t *testing.T, db *testdb.DB) {
		s := wired(t, db)
		s.start(smallPool, once(s.line.Vanish), nothing)
		s.requireHandled()
	})

	// The only connection is the event's, so the probe finds a healthy database.
	testdb.ForEach(t, engines, "before the answer to a commit", func(t *testing.T, db *testdb.DB) {
		s := wired(t, db)
		s.start(1, nothing, once(func() { s.line.VanishAfter("commit") }))
		s.requireHandled()
	})
}

func TestAFreezeThatEndsDuringTheProbePoisonsNothing(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, engines, "after the handler's own timeout", func(t *testing.T, db *testdb.DB) {
		s := wired(t, db)
		s.start(smallPool, once(s.line.Hush), once(func() { time.AfterFunc(probeTimeout-time.Second, s.line.Speak) }))
		s.requireHandled()
	})

	// database/sql keeps two idle connections by default.
	testdb.ForEach(t, engines, "with one other connection", func(t *testing.T, db *testdb.DB) {
		s := wired(t, db)
		s.withoutPlugin = true
		thaw := once(func() { time.AfterFunc(probeTimeout-time.Second, s.line.Speak) })
		s.start(2, once(s.line.Hush), thaw, inbox.WithoutPreparedStatements())
		s.requireHandled()
	})
}

func TestAHealthyDatabaseExcusesNothing(t *testing.T) {
	t.Parallel()

	requirePoisoned := func(s *shop) {
		s.orders.DeliverIDs(s.t, "1")
		require.Equal(s.t, "poisoned", running.UUIDs(s.poisoned()), []string{"1"})
		s.direct.RequireOnce(s.t)
	}

	testdb.ForEach(t, engines, "a slow handler", func(t *testing.T, db *testdb.DB) {
		s := wired(t, db)
		s.probeTimeout = require.Patience
		s.start(smallPool, func(ctx context.Context) { <-ctx.Done() }, nothing)
		requirePoisoned(s)
		require.Equal(t, "calls", s.calls.Load(), 1)
	})

	// Behind a busy PgBouncer, each new transaction waits for a server connection, and so would a probe.
	testdb.ForEach(t, engines, "a handler's own timeout, even if the next transaction is slow", func(t *testing.T, db *testdb.DB) {
		s := wired(t, db)
		delayNext := func(context.Context) { s.line.DelayOnce("inbox_probe", probeTimeout/2) }
		s.start(smallPool, func(ctx context.Context) { <-ctx.Done() }, delayNext)
		requirePoisoned(s)
		require.Equal(t, "calls", s.calls.Load(), 1)
	})

	// The timeout closes the only connection.
	testdb.ForEach(t, engines, "a slow statement, even if the probe is slow to connect", func(t *testing.T, db *testdb.DB) {
		s := wired(t, db)
		s.withoutPlugin = true
		query := func(ctx context.Context) { _, _ = s.Inbox.DB().ExecContext(ctx, s.SlowQuery()) } // the write then fails too
		delayNext := func(context.Context) { s.line.DelayOnce("inbox_probe", probeTimeout/2) }
		s.start(1, query, delayNext, inbox.WithoutPreparedStatements())
		requirePoisoned(s)
		require.Equal(t, "calls", s.calls.Load(), 1)
	})

	testdb.ForEach(t, testdb.Postgres, "a handler whose trigger stalls each commit", func(t *testing.T, db *testdb.DB) {
		db.Exec(t, "CREATE FUNCTION "+db.Table("stall")+"() RETURNS trigger LANGUAGE plpgsql AS "+
			"$$ BEGIN PERFORM pg_sleep(4); RAISE 'refused'; END $$")
		db.Exec(t, "CREATE CONSTRAINT TRIGGER stall AFTER INSERT ON "+db.Table("effects")+
			" INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION "+db.Table("stall")+"()")

		s := wired(t, db)
		s.probeTimeout = require.Patience
		s.start(smallPool, nothing, nothing)
		requirePoisoned(s)
		require.Equal(t, "calls", s.calls.Load(), 3)
	})
}

func TestTheTimeoutFreesAPublisherThatHoldsThePool(t *testing.T) {
	t.Parallel()

	db, pubsub := testdb.Open(t, testdb.PGX), running.NewPubSub(t)
	db.SetMaxOpenConns(1)

	s := &fixture.Shop{Service: fixture.New(t, db, inbox.WithTxTimeout(time.Second)), Router: running.NewRouter(t)}
	poisoned := running.Collect(t, pubsub, "poison")

	poisonQueue, err := middleware.PoisonQueue(pubsub, "poison")
	require.OK(t, err)
	s.Router.AddMiddleware(inbox.FailuresOnly(poisonQueue), s.Inbox.Middleware)
	s.Start(t, pubsub, "orders", func(*message.Message) error { return nil })

	conn, err := db.Conn(t.Context())
	require.OK(t, err)

	defer conn.Close()

	running.Publish(t, pubsub, "orders", message.NewMessage("1", nil))
	require.Equal(t, "poisoned", running.UUIDs(poisoned()), []string{"1"})
}
