package tracing_test

import (
	"context"
	"database/sql"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/XSAM/otelsql"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/metrics"
	"github.com/watermill-inbox/inbox/otelinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// tracedShop is a service with the plugin, a publisher, a probe and metrics, whose pool is traced by otelsql.
type tracedShop struct {
	*testdb.DB

	ib     *inbox.Inbox
	events message.Publisher
	router *message.Router
	orders running.Broker
	mux    *http.ServeMux

	exported *tracetest.InMemoryExporter // the spans of the global provider
	calls    *tracetest.InMemoryExporter // a span for each call of the driver, whatever the service's filter
}

// newTracedShop sets the global provider, so its tests must not be parallel.
func newTracedShop(t *testing.T, engine testdb.Engine, open func(driverName, dsn string) (*sql.DB, error)) *tracedShop {
	t.Helper()

	s := &tracedShop{
		DB: testdb.OpenWithEffects(t, engine), router: running.NewRouter(t), orders: running.NewBroker(), mux: http.NewServeMux(),
		exported: tracetest.NewInMemoryExporter(), calls: tracetest.NewInMemoryExporter(),
	}

	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSyncer(s.exported)))
	t.Cleanup(func() { otel.SetTracerProvider(noop.NewTracerProvider()) })

	observed, err := otelsql.Register(engine.Driver, otelsql.WithTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSyncer(s.calls))))
	require.OK(t, err)

	traced, err := open(observed, s.DSN)
	require.OK(t, err)

	pool := s.WithPool(t, traced)

	pool.SetTiming(t, func(d *timing.Durations) {
		const often = 30 * time.Millisecond

		d.Poll, d.Heartbeat, d.Forget, d.Resend, d.Settle = often, often, often, 3*often, often
		d.UpkeepLease = 10 * often
	})

	registry := prometheus.NewRegistry()
	m, err := metrics.New(registry)
	require.OK(t, err)

	s.ib = pool.New(t, inbox.WithHooks(m.Hooks()), inbox.WithRetention(30*24*time.Hour))
	t.Cleanup(func() { require.OK(t, s.ib.DB().Close()) })
	m.Watch(s.ib)

	s.events = fixture.NewPublisher(t, s.ib, "events", running.NewPubSub(t))

	s.router.AddPlugin(s.ib.Plugin)
	s.mux.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	s.mux.HandleFunc("/live", func(http.ResponseWriter, *http.Request) {})
	s.mux.HandleFunc("/ready", func(_ http.ResponseWriter, r *http.Request) { require.OK(t, s.ib.Ready(r.Context())) })
	s.mux.HandleFunc("/orders", func(_ http.ResponseWriter, r *http.Request) { require.OK(t, s.write(r.Context(), "request")) })

	return s
}

func (s *tracedShop) write(ctx context.Context, effect string) error {
	return s.WriteEffect(ctx, s.ib.DB(), effect)
}

func (s *tracedShop) charge(msg *message.Message) error {
	return inbox.InTx(msg.Context(), func(*sql.Tx) error {
		if err := s.write(msg.Context(), msg.UUID); err != nil {
			return err
		}

		return s.events.Publish("invoices", message.NewMessageWithContext(msg.Context(), msg.UUID, nil))
	})
}

// tracedWrites returns how many exported spans belong to a call of write.
func (s *tracedShop) tracedWrites() (n int) {
	isWrite := func(a attribute.KeyValue) bool { return a.Value.AsString() == s.InsertEffect() }

	for _, span := range s.exported.GetSpans() {
		if slices.ContainsFunc(span.Attributes, isWrite) {
			n++
		}
	}

	return n
}

// idle lets the background work call the driver many times, sends probes and a scrape, and returns the names of the
// spans that were exported meanwhile.
func (s *tracedShop) idle(t *testing.T, server http.Handler) (names []string) {
	t.Helper()

	s.exported.Reset()
	s.calls.Reset()
	require.Eventually(t, "the background work", func() bool { return len(s.calls.GetSpans()) >= 150 })

	get(t, server, "/ready")
	get(t, server, "/live")
	require.Equal(t, "the scrape has queried the database", strings.Contains(get(t, server, "/metrics"), "inbox_table_bytes"), true)

	for _, span := range s.exported.GetSpans() {
		names = append(names, span.Name)
	}

	return names
}

func get(t *testing.T, server http.Handler, path string) (body string) {
	t.Helper()

	response := httptest.NewRecorder()
	server.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
	require.Equal(t, "status of "+path, response.Code, http.StatusOK)

	return response.Body.String()
}

// modes add the handler "billing" behind the service's other middlewares.
var modes = map[string]func(t *testing.T, s *tracedShop){
	"Middleware": func(_ *testing.T, s *tracedShop) {
		s.router.AddConsumerHandler("billing", "orders", s.orders, s.charge).AddMiddleware(s.ib.Middleware)
	},
	"AddHandler": func(t *testing.T, s *tracedShop) {
		_, err := s.ib.AddConsumerHandler(s.router, "billing", "orders", s.orders, s.charge)
		require.OK(t, err)
	},
	"Subscriber": func(t *testing.T, s *tracedShop) {
		stored, err := s.ib.Subscriber("billing", s.orders)
		require.OK(t, err)
		s.router.AddConsumerHandler("billing", "orders", stored, s.charge)
	},
}

// requireOnlyWorkIsTraced checks an idle service before and after an event.
func (s *tracedShop) requireOnlyWorkIsTraced(t *testing.T) {
	t.Helper()

	server := traceRequests(s.mux)

	running.Run(t, s.router)
	require.Equal(t, "spans of the start", len(s.exported.GetSpans()), 0)
	require.Equal(t, "spans before the first event", s.idle(t, server), nil)

	s.orders.DeliverIDs(t, "order-1")
	s.AwaitOnce(t, "order-1")
	s.AwaitEmptyQueue(t)
	require.Equal(t, "the handler's write is traced", s.tracedWrites() > 0, true)

	s.idle(t, server) // the event's last spans may still end
	require.Equal(t, "spans after the event", s.idle(t, server), nil)

	get(t, server, "/orders")
	require.Equal(t, "a request's write is traced", s.tracedWrites() > 0, true)
}

// The advice is in docs/monitoring.md. The problem is reported in awa 455.
//
//nolint:paralleltest // sets the global provider
func TestAnIdleServiceWithTheFiltersExportsNoSpan(t *testing.T) {
	for mode, addHandler := range modes {
		for _, engine := range testdb.Included(t, testdb.PQ, testdb.MySQL, testdb.SQLite) {
			t.Run(mode+"/"+engine.Name, func(t *testing.T) {
				s := newTracedShop(t, engine, openTraced)
				addHandler(t, s)
				s.requireOnlyWorkIsTraced(t)
			})
		}

		t.Run(mode+" with otelinbox", func(t *testing.T) {
			s := newTracedShop(t, testdb.Default(), openTraced)

			telemetry, err := otelinbox.New()
			require.OK(t, err)

			s.router.AddMiddleware(telemetry.Middleware)
			addHandler(t, s)
			s.requireOnlyWorkIsTraced(t)
		})
	}
}

//nolint:paralleltest // sets the global provider
func TestAnIdleServiceNeedsBothFilters(t *testing.T) {
	t.Run("without the span filter", func(t *testing.T) {
		s := newTracedShop(t, testdb.Default(), func(driverName, dsn string) (*sql.DB, error) { return otelsql.Open(driverName, dsn) })
		modes["Middleware"](t, s)
		running.Run(t, s.router)

		require.Equal(t, "statements are traced", slices.Contains(s.idle(t, traceRequests(s.mux)), "sql.conn.exec"), true)
	})

	t.Run("without the filter for requests", func(t *testing.T) {
		s := newTracedShop(t, testdb.Default(), openTraced)
		modes["Middleware"](t, s)
		running.Run(t, s.router)

		require.Equal(t, "statements are traced", slices.Contains(s.idle(t, otelhttp.NewHandler(s.mux, "request")), "sql.conn.exec"), true)
	})
}

//nolint:paralleltest // sets the global provider
func TestTheSpanFilterHidesAJobUntilItStartsASpan(t *testing.T) {
	s := newTracedShop(t, testdb.Default(), openTraced)

	require.OK(t, s.write(t.Context(), "job"))
	require.Equal(t, "spans of the migration and the job", len(s.exported.GetSpans()), 0)

	ctx, span := otel.Tracer("shop").Start(t.Context(), "job")
	defer span.End()

	require.OK(t, s.write(ctx, "job"))
	require.Equal(t, "traced writes", s.tracedWrites(), 1)
}

//nolint:paralleltest // sets the global provider
func TestASpanInTheRoutersContextLetsThePollsPassTheFilter(t *testing.T) {
	s := newTracedShop(t, testdb.Default(), openTraced)
	modes["Subscriber"](t, s)

	ctx, span := otel.Tracer("shop").Start(t.Context(), "start")
	span.End()
	s.exported.Reset()

	stopped := running.Go(func() error { return s.router.Run(ctx) })

	require.Await(t, "the router", s.router.Running())

	// An idle subscription asks for its messages only at its start, so the spans count from there.
	require.Eventually(t, "a traced poll", func() bool {
		return slices.ContainsFunc(s.exported.GetSpans(), func(span tracetest.SpanStub) bool {
			return slices.ContainsFunc(span.Attributes, func(a attribute.KeyValue) bool { return strings.Contains(a.Value.AsString(), "inbox_payloads") })
		})
	})
	require.OK(t, s.router.Close())
	require.OK(t, require.Await(t, "the router's end", stopped))
}

//nolint:paralleltest // sets the global provider
func TestAFirstEventWithoutATracingMiddleware(t *testing.T) {
	s := newTracedShop(t, testdb.Default(), openTraced)
	modes["Middleware"](t, s)
	running.Run(t, s.router)
	s.orders.DeliverIDs(t, "order-1")

	isOnUpkeep := func(a attribute.KeyValue) bool { return strings.Contains(a.Value.AsString(), "inbox_upkeep") }

	require.Eventually(t, "the spans of the handler's settings", func() bool {
		return slices.ContainsFunc(s.exported.GetSpans(), func(span tracetest.SpanStub) bool { return slices.ContainsFunc(span.Attributes, isOnUpkeep) })
	})

	for _, span := range s.exported.GetSpans() {
		require.Equal(t, span.Name+" has a parent", span.Parent.IsValid(), false)
	}
}
