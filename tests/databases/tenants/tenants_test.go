//go:build linux && !sharedservers

// Package tenants_test runs one handler for several databases, each with its own inbox, on separate PostgreSQL servers.
package tenants_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/watermillnats"
)

func TestMain(m *testing.M) {
	leaks.Verify(m)
}

const (
	copies = 3 // of each event
	each   = 40
)

// tenant is a customer with a PostgreSQL server of its own.
type tenant struct {
	server servers.Server
	db     *testdb.DB
	inbox  *inbox.Inbox
}

func newTenant(t *testing.T, opts ...inbox.Option) *tenant {
	t.Helper()

	server := servers.StartPrivate(t, servers.NewPostgres(t.TempDir()))

	// The schema need not be dropped, because the server is removed.
	pool := testdb.OpenOn(t, testdb.PGX, server.Addr())
	pool.SetMaxOpenConns(8)
	pool.EffectsTable(t)

	return &tenant{server, pool, pool.New(t, opts...)}
}

// tenantRouter is a router whose handler charges each tenant in its own database. Its broker redelivers failed messages, and
// delivers others in the meantime.
type tenantRouter struct {
	tenants   map[string]*tenant
	topic     string
	publisher message.Publisher
}

func start(t *testing.T, tenants map[string]*tenant) *tenantRouter {
	t.Helper()

	url := servers.Addr(t, "nats")

	stream := wmnats.JetStreamConfig{AutoProvision: true, DurablePrefix: "billing"}

	publisher, err := watermillnats.NewPublisher(wmnats.PublisherConfig{URL: url, JetStream: stream}, watermill.NopLogger{})
	require.OK(t, err)

	subscriber, err := nats.NewSubscriber(wmnats.SubscriberConfig{URL: url, NatsOptions: watermillnats.Patiently, QueueGroupPrefix: "billing", JetStream: stream}, nil,
		nats.WithPrefetch(256))
	require.OK(t, err)

	router := running.NewRouter(t)

	s := &tenantRouter{tenants, "orders-" + watermill.NewUUID(), publisher}

	router.AddMiddleware(inbox.Pick(func(msg *message.Message) (*inbox.Inbox, error) {
		tenant, ok := tenants[msg.Metadata["tenant"]]
		if !ok {
			return nil, errors.New("no such tenant")
		}

		return tenant.inbox, nil
	}))
	router.AddConsumerHandler("billing", s.topic, subscriber, s.charge)
	t.Cleanup(func() { require.OK(t, errors.Join(subscriber.Close(), publisher.Close())) })
	running.Run(t, router)

	return s
}

func (s *tenantRouter) charge(msg *message.Message) error {
	return inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
		return s.tenants[msg.Metadata["tenant"]].db.WriteEffect(context.WithoutCancel(msg.Context()), tx, msg.UUID)
	})
}

// publish publishes events for every tenant, each event several times.
func (s *tenantRouter) publish(t *testing.T, from, to int) {
	t.Helper()

	for range copies {
		for i := from; i < to; i++ {
			for name := range s.tenants {
				msg := message.NewMessage(fmt.Sprint("e", i), nil)
				msg.Metadata["tenant"] = name
				require.OK(t, s.publisher.Publish(s.topic, msg))
			}
		}
	}
}

func (s *tenantRouter) awaitEffects(t *testing.T, want int, names ...string) {
	t.Helper()

	for _, name := range names {
		tenant := s.tenants[name]
		require.Eventually(t, fmt.Sprintf("%d effects of %s", want, name), func() bool {
			return tenant.db.Count(t, "effects") == want
		})
	}
}

func TestPick(t *testing.T) {
	t.Parallel()

	tenants := map[string]*tenant{"alone": newTenant(t), "batched": newTenant(t, inbox.WithBatching(16)), "other": newTenant(t)}
	s := start(t, tenants)
	n := each

	s.publish(t, 0, n)
	s.awaitEffects(t, n, "alone", "batched", "other")

	for _, down := range []string{"alone", "batched"} {
		t.Logf("the server of %q is killed: it holds up its own events only", down)
		require.OK(t, tenants[down].server.Kill())

		n += each
		s.publish(t, 0, n) // includes the earlier ones

		for name := range tenants {
			if name != down {
				s.awaitEffects(t, n, name)
			}
		}

		require.OK(t, tenants[down].server.Start(t.Context()))
		s.awaitEffects(t, n, down)
	}

	s.publish(t, 0, n+each)
	s.awaitEffects(t, n+each, "alone", "batched", "other")

	for _, tenant := range tenants {
		tenant.db.RequireOnce(t, running.Numbered("e%d", n+each)...)
	}
}
