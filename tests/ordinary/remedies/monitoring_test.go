package remedies_test

import (
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/otelinbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMonitoring(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "tracing each attempt",
		sections: []string{"docs/monitoring.md#tracing"},
		run:      traceEachAttempt,
		want:     allOutputsOnce,
	}})
}

//nolint:paralleltest // changes the process's default logger
func TestLoggingDuplicatesNeedsALoggerAndTheDebugLevel(t *testing.T) {
	output, err := os.Create(filepath.Join(t.TempDir(), "log"))
	running.CloseLater(t, output, err)

	defer log.SetOutput(log.Writer())

	log.SetOutput(output)

	db := testdb.Open(t, testdb.SQLite)
	logsADuplicate := func(level slog.Level, opts ...inbox.Option) bool {
		previous := slog.SetLogLoggerLevel(level)
		defer slog.SetLogLoggerLevel(previous)

		s := newShop(t, db, true)
		s.middlewares = []message.HandlerMiddleware{db.New(t, opts...).Middleware}
		stop := s.start(func(*message.Message) error { return nil })

		order := newOrder(0)
		s.deliver(order)
		s.deliver(order)
		stop()

		logged, err := os.ReadFile(output.Name())
		require.OK(t, err)

		return strings.Contains(string(logged), "Inbox skipped a duplicate")
	}

	logger := inbox.WithLogger(watermill.NewSlogLogger(slog.Default()))
	require.Equal(t, "with the logger alone", logsADuplicate(slog.LevelInfo, logger), false)
	require.Equal(t, "with the level alone", logsADuplicate(slog.LevelDebug), false)
	require.Equal(t, "with both", logsADuplicate(slog.LevelDebug, logger), true)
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

	s.deliverInTurn(newOrders(orders)[1:]...)
	s.awaitOutputs()

	return s.outputSummary()
}
