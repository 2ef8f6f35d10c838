package metrics

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// Metrics collects the metrics of one inbox. It is safe for concurrent use.
type Metrics struct {
	config

	labels      consumerLabels
	counters    counters
	gauges      *gauges
	subscribers *subscribers
}

// New registers the metrics of one inbox. It returns an error if an option is invalid, or if another inbox in this
// process has registered metrics with the same name, see [WithName].
func New(registerer prometheus.Registerer, opts ...Option) (*Metrics, error) {
	if registerer == nil {
		return nil, errors.New("metrics: registerer is nil")
	}

	c, err := newConfig(opts)
	if err != nil {
		return nil, fmt.Errorf("metrics: %w", err)
	}

	m := &Metrics{config: c, counters: newCounters(c), gauges: newGauges(c), subscribers: newSubscribers(c)}
	m.labels = consumerLabels{max: c.maxConsumers, onNew: m.counters.startAtZero}
	m.gauges.label = m.labels.of
	m.gauges.states.startCounters = m.counters.startAtZero

	// The gauges are collected before the counters, because they discover consumers whose counters should appear as 0
	// in the same scrape.
	all := []prometheus.Collector{append(inOrder{m.gauges}, m.counters.all()...), m.subscribers}
	for i, collector := range all {
		if err := registerer.Register(collector); err != nil {
			for _, registered := range all[:i] {
				registerer.Unregister(registered)
			}

			if errors.As(err, &prometheus.AlreadyRegisteredError{}) {
				return nil, fmt.Errorf("metrics: metrics for an inbox named %q are already registered: "+
					"give each inbox its own name with WithName", c.name)
			}

			return nil, fmt.Errorf("metrics: registering: %w", err)
		}
	}

	return m, nil
}

// Watch sets the inbox whose database is queried on each scrape. No gauges are exported until Watch is called. Another
// call replaces the inbox.
func (m *Metrics) Watch(ib *inbox.Inbox) {
	m.gauges.watched.Store(ib)
}

// Hooks returns the hooks to pass to [inbox.WithHooks]. Repeat that option to add your own hooks.
func (m *Metrics) Hooks() inbox.Hooks {
	c := &m.counters
	label := m.labels.of
	count := func(vec *prometheus.CounterVec) func(context.Context, inbox.Event) {
		return func(_ context.Context, ev inbox.Event) { vec.WithLabelValues(label(ev.Consumer)).Inc() }
	}
	countErrors := func(vec *prometheus.CounterVec) func(context.Context, inbox.Event, error) {
		return func(_ context.Context, ev inbox.Event, _ error) { vec.WithLabelValues(label(ev.Consumer)).Inc() }
	}
	processed := count(c.processed)

	return inbox.Hooks{
		Processed: func(ctx context.Context, ev inbox.Event) {
			processed(ctx, ev)

			if !ev.Time.IsZero() {
				c.lag.WithLabelValues(label(ev.Consumer)).Observe(bridge.Lag(ctx, ev.Time).Seconds())
			}
		},
		Duplicate: count(c.duplicates),
		Collision: count(c.collisions),
		Failed: func(ctx context.Context, ev inbox.Event, _ error) {
			c.failures.WithLabelValues(label(ev.Consumer)).Inc()

			if bridge.IsPostponed(ctx) {
				c.postponed.WithLabelValues(label(ev.Consumer)).Inc()
			}
		},
		Retried:   countErrors(c.retries),
		Dead:      countErrors(c.dead),
		LeaseLost: count(c.leasesLost),
		Timed:     m.observeStep,
		Upkept: func(_ context.Context, duty string, err error) {
			c.passes.WithLabelValues(duty, strconv.FormatBool(err == nil)).Inc()
		},
		Archived: func(_ context.Context, rows int64) { c.archived.Add(float64(rows)) },
		Purged:   func(_ context.Context, rows int64) { c.purged.Add(float64(rows)) },
	}
}

// observeStep records the duration of a step of processing, such as the claim or the commit. For a batch it uses the
// consumer of the first event, since a batch nearly always has only one consumer.
func (m *Metrics) observeStep(s inbox.Step) {
	if len(s.Events) == 0 {
		return
	}

	consumer := m.labels.of(s.Events[0].Consumer)

	labels := []string{string(s.Name), strconv.FormatBool(s.Err == nil)}
	if m.native {
		labels = append(labels, consumer)
	}

	m.counters.steps.WithLabelValues(labels...).Observe(s.Took.Seconds())

	if s.Name == inbox.StepHandler {
		m.counters.handlers.WithLabelValues(consumer).Observe(s.Took.Seconds())
	} else {
		m.counters.batches.WithLabelValues(string(s.Name)).Observe(float64(len(s.Events)))
	}
}

// inOrder runs collectors in sequence. A registry would run them concurrently.
type inOrder []prometheus.Collector

// Describe implements [prometheus.Collector].
func (o inOrder) Describe(ch chan<- *prometheus.Desc) {
	for _, c := range o {
		c.Describe(ch)
	}
}

// Collect implements [prometheus.Collector].
func (o inOrder) Collect(ch chan<- prometheus.Metric) {
	for _, c := range o {
		c.Collect(ch)
	}
}
