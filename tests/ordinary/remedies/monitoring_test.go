package remedies_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/otelinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestMonitoring(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:   "tracing each attempt",
		page:   "docs/monitoring.md",
		quotes: []string{"Each attempt is a `process` span"},
		run:    traceEachAttempt,
		want:   allOutputsOnce,
	}})
}

func traceEachAttempt(t *testing.T, s *shop) string {
	spans := tracetest.NewSpanRecorder()
	provider := trace.NewTracerProvider(trace.WithSpanProcessor(spans))

	telemetry, err := otelinbox.New(otelinbox.WithTracerProvider(provider))
	require.OK(t, err)

	s.open(inbox.WithHooks(telemetry.Hooks()))
	s.middlewares = []message.HandlerMiddleware{
		s.poisonQueue, s.retry, telemetry.Middleware, s.ib.Middleware, s.timeout,
	}
	s.start(s.chargeWithOutput)
	s.deliver(newOrder(0))

	attempts := 0

	for _, span := range spans.Ended() {
		if span.Name() == "process orders" {
			attempts++
		}
	}

	require.Equal(t, "spans of a failed attempt and its retry", attempts, 2)

	for i := 1; i < orders; i++ {
		s.deliver(newOrder(i))
	}

	s.awaitOutputs()

	return s.outputSummary()
}
