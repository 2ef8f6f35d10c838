package tracing_test

import (
	"context"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	exporter "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/metrics"
	"github.com/watermill-inbox/inbox/otelinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// exportingTo returns a provider with OpenTelemetry's Prometheus exporter.
func exportingTo(t *testing.T, registry *prometheus.Registry) metric.MeterProvider {
	t.Helper()

	reader, err := exporter.New(exporter.WithRegisterer(registry))
	require.OK(t, err)

	provider := sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))
	t.Cleanup(func() { require.OK(t, provider.Shutdown(context.Background())) })

	return provider
}

// handleWithTelemetry handles an event in a service whose otelinbox has this provider.
func handleWithTelemetry(t *testing.T, provider metric.MeterProvider, opts ...inbox.Option) *inbox.Inbox {
	t.Helper()

	telemetry, err := otelinbox.New(otelinbox.WithMeterProvider(provider))
	require.OK(t, err)

	s := fixture.New(t, testdb.Open(t, testdb.Default()), append(opts, fixture.Consumer("billing"), inbox.WithHooks(telemetry.Hooks()))...)
	_, err = telemetry.Watch(s.Inbox)
	require.OK(t, err)
	require.OK(t, s.Handle("order-1", func(context.Context) error { return nil }))

	return s.Inbox
}

func scrape(registry *prometheus.Registry) (names []string, err error) {
	families, err := registry.Gather()
	for _, family := range families {
		names = append(names, family.GetName())
	}

	return names, err
}

func TestOtelinboxLacksTheNamesOfTheAlerts(t *testing.T) {
	t.Parallel()

	registry := prometheus.NewRegistry()
	handleWithTelemetry(t, exportingTo(t, registry))

	names, err := scrape(registry)
	require.OK(t, err)

	for inAlerts, exported := range map[string]string{"inbox_up": "inbox_up_ratio", "inbox_processed_total": "inbox_events_processed_total"} {
		require.Equal(t, inAlerts, slices.Contains(names, inAlerts), false)
		require.Equal(t, exported, slices.Contains(names, exported), true)
	}
}

func TestBothModulesOnOneRegistryNeedTheNoopProvider(t *testing.T) {
	t.Parallel()

	scrapeBoth := func(follows bool) ([]string, error) {
		registry := prometheus.NewRegistry()

		m, err := metrics.New(registry)
		require.OK(t, err)

		provider := exportingTo(t, registry)
		if follows {
			provider = noop.NewMeterProvider()
		}

		m.Watch(handleWithTelemetry(t, provider, inbox.WithHooks(m.Hooks())))

		return scrape(registry)
	}

	_, err := scrapeBoth(false)
	require.ErrorNames(t, err, "inbox_step_duration_seconds")

	names, err := scrapeBoth(true)
	require.OK(t, err)
	require.Equal(t, "inbox_processed_total", slices.Contains(names, "inbox_processed_total"), true)
}
