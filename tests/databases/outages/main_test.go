// Package outages_test tests what happens while the database is down, silent, read-only or refuses work: outages cost
// time, not events.
package outages_test

import (
	"cmp"
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

func TestMain(m *testing.M) {
	running.SetParallel(16) // most of the time they wait
	testdb.LimitPools(20)
	leaks.Verify(m, leaks.OfBrokerClients()...)
}

var drivers = testdb.Postgres

// startPostgres starts a server that only one test uses.
func startPostgres(t *testing.T) servers.Server {
	t.Helper()

	server := servers.NewPostgres(t.TempDir())
	t.Cleanup(func() { require.OK(t, server.Stop(context.Background())) })
	require.OK(t, server.Start(t.Context()))

	return server
}

func newWire(t *testing.T, target string) *wire.Wire {
	t.Helper()

	w, err := wire.New(target)
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, w.Close()) })

	return w
}

// through returns the DSN with the address of a wire, and with timeouts as the documentation recommends.
func through(t *testing.T, dsn string, w *wire.Wire) string {
	t.Helper()

	timeouts := "&connect_timeout=5"
	if strings.Contains(dsn, "@tcp(") { // of MySQL
		timeouts = "&timeout=5s&readTimeout=5s"
	}

	return strings.Replace(dsn, hostOf(t, dsn), w.Addr(), 1) + timeouts
}

func hostOf(t *testing.T, dsn string) string {
	t.Helper()

	host := regexp.MustCompile(`[0-9.]+:[0-9]+`).FindString(dsn)
	if host == "" {
		t.Fatalf("there is no address in %s", dsn)
	}

	return host
}

// service is a router with one handler that writes an effect for each event.
type service struct {
	*fixture.Service

	direct  *testdb.DB // for counting effects while connections of DB may be broken; or nil
	topic   string
	handler message.NoPublishHandlerFunc // called before the effect; may be nil
	stop    func()
}

func newService(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	return &service{Service: fixture.New(t, db, opts...), topic: "orders"}
}

// storing returns the inbox's subscriber around a broker.
func (s *service) storing(t *testing.T, broker message.Subscriber, opts ...inbox.SubscriberOption) message.Subscriber {
	t.Helper()

	sub, err := s.Inbox.Subscriber("billing", broker, opts...)
	require.OK(t, err)

	return sub
}

// run starts the service. Messages of sub pass through the middleware.
func (s *service) run(t *testing.T, sub message.Subscriber) {
	t.Helper()

	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: 45 * time.Second}, s.Log)
	require.OK(t, err)
	router.AddMiddleware(s.Inbox.Middleware)

	router.AddConsumerHandler("billing", s.topic, sub, func(msg *message.Message) error {
		if s.handler != nil {
			if err := s.handler(msg); err != nil {
				return err
			}
		}

		return s.WriteEffectInTx(msg.Context(), msg.UUID)
	})

	s.stop = running.Run(t, router)
}

func (s *service) effects(t *testing.T) int {
	t.Helper()

	return cmp.Or(s.direct, s.DB).Count(t, "effects")
}

const (
	away = "database-outage"
	back = "can use its database again"
)
