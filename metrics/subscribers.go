package metrics

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/watermill-inbox/inbox/internal/bridge/figures"
)

// Subscriber reports whether it can receive messages. The subscribers of brokers/amqp, brokers/kafka and brokers/nats
// implement it. Ready must return when its context ends.
type Subscriber interface {
	Ready(ctx context.Context) error
}

// WatchSubscriber exports inbox_subscriber_ready with the given consumer label, usually the handler's name. Each scrape
// calls sub.Ready, for at most the scrape timeout ([WithScrapeTimeout]). Another call with the same name replaces the
// subscriber, and a nil subscriber removes the series.
func (m *Metrics) WatchSubscriber(consumer string, sub Subscriber) {
	m.subscribers.mu.Lock()
	defer m.subscribers.mu.Unlock()

	if sub == nil {
		delete(m.subscribers.watched, validUTF8(consumer))
	} else {
		m.subscribers.watched[validUTF8(consumer)] = sub
	}
}

// subscribers collects the readiness of subscribers on each scrape.
type subscribers struct {
	timeout time.Duration
	ready   *prometheus.Desc

	mu      sync.Mutex
	watched map[string]Subscriber
}

func newSubscribers(c config) *subscribers {
	return &subscribers{
		timeout: c.timeout,
		ready: c.desc("subscriber_ready",
			"Whether the consumer's subscriber can receive messages from its broker.", "consumer"),
		watched: make(map[string]Subscriber),
	}
}

// Describe implements [prometheus.Collector].
func (s *subscribers) Describe(ch chan<- *prometheus.Desc) { ch <- s.ready }

// Collect implements [prometheus.Collector]. It asks all subscribers at once, so that a frozen broker delays no other
// answer.
func (s *subscribers) Collect(ch chan<- prometheus.Metric) {
	s.mu.Lock()
	watched := maps.Clone(s.watched)
	s.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), s.timeout)
	defer cancel()

	var asking sync.WaitGroup

	for consumer, sub := range watched {
		asking.Go(func() {
			ch <- prometheus.MustNewConstMetric(s.ready, prometheus.GaugeValue, figures.OneIf[float64](sub.Ready(ctx) == nil), consumer)
		})
	}

	asking.Wait()
}
