// Package tracing_test follows events with OpenTelemetry from their producer, through a real Kafka broker, to the
// commit.
package tracing_test

import (
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/otelinbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m, leaks.OfBrokerClients()...) }

// service consumes a topic, and records its spans.
type service struct {
	*fixture.Service
	*otelinbox.Telemetry

	spans      *tracetest.InMemoryExporter
	topic      string
	publisher  message.Publisher
	subscriber message.Subscriber
}

func newService(t *testing.T, db *testdb.DB) *service {
	t.Helper()

	s := &service{spans: tracetest.NewInMemoryExporter(), topic: "tracing-" + watermill.NewShortUUID()}

	var err error

	s.Telemetry, err = otelinbox.New(otelinbox.WithTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSyncer(s.spans))))
	require.OK(t, err)

	s.Service = fixture.New(t, db, inbox.WithHooks(s.Hooks()))

	addr := servers.Addr(t, "kafka")

	config := wmkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.MaxWaitTime = 100 * time.Millisecond
	s.subscriber, err = kafka.NewSubscriber(wmkafka.SubscriberConfig{
		Brokers: []string{addr}, ConsumerGroup: s.topic, OverwriteSaramaConfig: config, NackResendSleep: time.Millisecond,
		InitializeTopicDetails: &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1},
	}, watermill.NopLogger{})
	require.OK(t, err)

	s.publisher = s.Publisher(clients.KafkaPublisher(t))

	return s
}

// consume publishes an event. The handler fails once and then succeeds. consume returns the spans when there is one
// with the name last and without an error.
func (s *service) consume(t *testing.T, sub message.Subscriber, last string, middleware ...message.HandlerMiddleware) tracetest.SpanStubs {
	t.Helper()

	router := running.NewRouter(t)
	router.AddMiddleware(middleware...)

	var attempts atomic.Int32

	router.AddConsumerHandler("billing", s.topic, sub, func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(*sql.Tx) error {
			if attempts.Add(1) == 1 {
				return errors.New("no such customer")
			}

			return nil
		})
	})
	running.Run(t, router)
	require.OK(t, s.publisher.Publish(s.topic, message.NewMessage(watermill.NewUUID(), []byte("payment"))))

	done := func(s tracetest.SpanStub) bool { return s.Name == last && s.Status.Code != codes.Error }
	require.Eventually(t, "the last span", func() bool { return slices.ContainsFunc(s.spans.GetSpans(), done) })

	return s.spans.GetSpans()
}

// requireOneTrace fails unless there are this many spans of each name, all in the same trace.
func (s *service) requireOneTrace(t *testing.T, spans tracetest.SpanStubs, want map[string]int) {
	t.Helper()

	got := make(map[string]int)

	for _, span := range spans {
		got[span.Name]++

		if span.SpanContext.TraceID() != spans[0].SpanContext.TraceID() {
			t.Errorf("%s is in another trace than %s", span.Name, spans[0].Name)
		}
	}

	for name, n := range want {
		if got[name] < n {
			t.Errorf("there are %d spans %q, want %d: %s", got[name], name, n, fmt.Sprint(got))
		}
	}
}

func TestOneTraceOverKafka(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "in same-transaction mode, with the attempt that failed", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		spans := s.consume(t, s.subscriber, "process "+s.topic, s.Middleware, s.Inbox.Middleware)
		s.requireOneTrace(t, spans, map[string]int{"send " + s.topic: 1, "process " + s.topic: 2, "claim": 2, "handler": 2, "commit": 1})
	})
	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "in store-then-process, over the store and a retry", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		sub, err := s.Inbox.Subscriber("billing", s.Subscriber(s.subscriber), inbox.WithBackoff(time.Millisecond, time.Millisecond))
		require.OK(t, err)

		spans := s.consume(t, sub, "process "+s.topic, s.Middleware)
		s.requireOneTrace(t, spans, map[string]int{
			"send " + s.topic: 1, "receive " + s.topic: 1, "store": 1, "process " + s.topic: 2, "commit": 1,
		})
	})
}
