package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// counters are the metrics that the hooks update.
type counters struct {
	processed, duplicates, collisions, failures, postponed, retries, dead, leasesLost *prometheus.CounterVec

	purged, archived prometheus.Counter
	passes           *prometheus.CounterVec

	steps, batches, lag *prometheus.HistogramVec
	handlers            *prometheus.SummaryVec
}

// nativeFactor is how much wider each bucket of a native histogram is than the previous one, at most.
const nativeFactor = 1.1

func newCounters(c config) counters {
	var (
		labels  = prometheus.Labels{"inbox": c.name}
		counter = func(name, help string) prometheus.CounterOpts {
			return prometheus.CounterOpts{
				Namespace:   c.namespace,
				Subsystem:   "inbox",
				Name:        name,
				Help:        help,
				ConstLabels: labels,
			}
		}
		ofConsumers = func(name, help string) *prometheus.CounterVec {
			return prometheus.NewCounterVec(counter(name, help), []string{"consumer"})
		}
		histogram = func(name, help string, buckets []float64) prometheus.HistogramOpts {
			return prometheus.HistogramOpts{
				Namespace:   c.namespace,
				Subsystem:   "inbox",
				Name:        name,
				Help:        help,
				ConstLabels: labels,
				Buckets:     buckets,
			}
		}
		steps = histogram("step_duration_seconds", "Duration of a processing step, for one event or for a batch.",
			c.buckets)
		lag = histogram("event_lag_seconds",
			"Time from an event's creation to its commit, for events that have a time.",
			prometheus.ExponentialBucketsRange(0.01, 30*24*60*60, 16))
		stepLabels = []string{"step", "success"}
	)

	if c.native {
		stepLabels = append(stepLabels, "consumer")
		steps.Buckets = nil // with classic buckets, there would be a series for each bucket and consumer

		for _, h := range []*prometheus.HistogramOpts{&steps, &lag} {
			h.NativeHistogramBucketFactor = nativeFactor
			h.NativeHistogramMaxBucketNumber = 160
			h.NativeHistogramMinResetDuration = time.Hour
		}
	}

	return counters{
		processed:  ofConsumers("processed_total", "Events whose handler's transaction was committed."),
		duplicates: ofConsumers("duplicates_total", "Deliveries of events that were already processed or stored."),
		collisions: ofConsumers("collisions_total", "Duplicates whose payload differed from the first delivery."),
		failures: ofConsumers("failures_total",
			"Failed attempts, after which the message is nacked or becomes a dead letter."),
		postponed: ofConsumers("postponed_total", "Failed attempts whose handler has called RetryAfter."),
		retries: ofConsumers("retries_total",
			"Transactions retried after a serialization failure, a deadlock or a busy database."),
		dead: ofConsumers("dead_letters_total", "Messages that became dead letters."),
		leasesLost: ofConsumers("leases_lost_total",
			"Stored messages whose lease was lost while a handler was running."),

		purged:   prometheus.NewCounter(counter("purged_rows_total", "Event records deleted by purging.")),
		archived: prometheus.NewCounter(counter("archived_rows_total", "Rows that the archive has accepted.")),
		passes: prometheus.NewCounterVec(counter("upkeep_passes_total", "Runs of each upkeep task in this process."),
			[]string{"duty", "success"}),

		steps: prometheus.NewHistogramVec(steps, stepLabels),
		batches: prometheus.NewHistogramVec(
			histogram("batch_events", "Number of events that shared a step.", prometheus.ExponentialBuckets(1, 2, 10)),
			[]string{"step"}),
		lag: prometheus.NewHistogramVec(lag, []string{"consumer"}),
		handlers: prometheus.NewSummaryVec(prometheus.SummaryOpts{
			Namespace: c.namespace, Subsystem: "inbox", Name: "handler_duration_seconds",
			Help: "Duration of handler calls.", ConstLabels: labels,
		}, []string{"consumer"}),
	}
}

// startAtZero exports the counters of a consumer as 0, because Prometheus sees no increase when a counter first appears
// as 1. Most consumers never have a collision, so the collision counter is exported only after the first collision; its
// alert allows for this. The same holds for postponed attempts.
func (c *counters) startAtZero(consumer string) {
	vecs := []*prometheus.CounterVec{c.processed, c.duplicates, c.failures, c.retries, c.dead, c.leasesLost}
	for _, vec := range vecs {
		vec.WithLabelValues(consumer)
	}
}

func (c *counters) all() []prometheus.Collector {
	return []prometheus.Collector{
		c.processed,
		c.duplicates,
		c.collisions,
		c.failures,
		c.postponed,
		c.retries,
		c.dead,
		c.leasesLost,
		c.purged,
		c.archived,
		c.passes,
		c.steps,
		c.batches,
		c.lag,
		c.handlers,
	}
}
