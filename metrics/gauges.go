package metrics

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"

	"github.com/watermill-inbox/inbox"
)

// gauges collects metrics from the database on each scrape.
type gauges struct {
	timeout time.Duration
	label   func(consumer string) string // New sets it to [consumerLabels.of]
	states  *states

	up, events, atLeast, oldest, blocked, paused *prometheus.Desc
	succeeded, failed                            *prometheus.Desc
	retention, partitions, partitionEnd, bytes   *prometheus.Desc
	unpublished, oldestUnpublished, collisions   *prometheus.Desc
	refused                                      *prometheus.Desc

	watched atomic.Pointer[inbox.Inbox]
	queries singleflight.Group // concurrent scrapes share a query
}

// desc describes a metric that a collector computes on each scrape.
func (c config) desc(name, help string, labels ...string) *prometheus.Desc {
	fullName := prometheus.BuildFQName(c.namespace, "inbox", name)

	return prometheus.NewDesc(fullName, help, labels, prometheus.Labels{"inbox": c.name})
}

func newGauges(c config) *gauges {
	desc := c.desc

	return &gauges{
		timeout: c.timeout,
		states:  newStates(c),

		up: desc("up", "Whether the database answered this scrape in time."),
		events: desc("unfinished_events",
			"Number of unfinished stored events and dead letters, by state.", "consumer", "state"),
		atLeast: desc("unfinished_events_at_least",
			"Whether the numbers of unfinished events are lower bounds.", "consumer"),
		oldest: desc("oldest_unprocessed_seconds",
			"Age of the oldest stored event that is neither processed nor dead.", "consumer"),
		blocked: desc("blocked_keys", "Ordering keys that a dead letter blocks.", "consumer"),
		paused:  desc("paused", "1 for each consumer that is paused.", "consumer"),
		succeeded: desc("upkeep_last_success_timestamp_seconds",
			"Unix time of an upkeep task's last success, in any process.", "duty"),
		failed: desc("upkeep_last_failure_timestamp_seconds",
			"Unix time of an upkeep task's last failure, in any process.", "duty"),
		partitions: desc("partitions", "Number of partitions of the inbox table, or 0 if it is not partitioned."),
		partitionEnd: desc("oldest_partition_end_timestamp_seconds",
			"Unix time at which the oldest partition's period ends."),
		retention: desc("retention_seconds", "Retention of processed events, or 0 if they are kept forever."),
		bytes:     desc("table_bytes", "Size of the inbox's tables on disk, including indexes."),

		collisions: desc("collision_letters",
			"Number of duplicates with another payload that wait for a decision.", "consumer"),
		refused: desc("refused_letters", "Number of stored letters of refused events.", "consumer"),
		unpublished: desc("unpublished_events",
			"Number of handled events whose messages wait to be published.", "consumer"),
		oldestUnpublished: desc("oldest_unpublished_seconds",
			"How long the oldest unpublished messages have waited.", "consumer"),
	}
}

// Describe implements [prometheus.Collector].
func (g *gauges) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		g.up,
		g.events,
		g.atLeast,
		g.oldest,
		g.blocked,
		g.collisions,
		g.refused,
		g.paused,
		g.succeeded,
		g.failed,
		g.retention,
		g.partitions,
		g.partitionEnd,
		g.bytes,
		g.unpublished,
		g.oldestUnpublished,
		g.states.state,
		g.states.scalesToZero,
	} {
		ch <- d
	}
}

// Collect implements [prometheus.Collector].
func (g *gauges) Collect(ch chan<- prometheus.Metric) {
	ib := g.watched.Load()
	if ib == nil {
		return
	}

	health, err := g.queryHealth(ib)
	if err != nil {
		sendGauge(ch, g.up, 0)

		return
	}

	g.states.collect(ch, health)

	sendGauge(ch, g.up, oneIf(!health.Stats.Outage))
	g.collectTables(ch, health.Stats)
	g.collectConsumers(ch, health.Stats)
	g.collectUpkeep(ch, health.Stats)
}

func (g *gauges) collectTables(ch chan<- prometheus.Metric, stats inbox.Stats) {
	sendGauge(ch, g.partitions, float64(stats.Partitions))
	sendGauge(ch, g.bytes, float64(stats.Bytes))
	sendGauge(ch, g.retention, stats.Retention.Seconds())

	if !stats.OldestPartition.IsZero() {
		sendGauge(ch, g.partitionEnd, unixSeconds(stats.OldestPartition))
	}
}

func (g *gauges) collectConsumers(ch chan<- prometheus.Metric, stats inbox.Stats) {
	for consumer, c := range g.byLabel(stats.Consumers) {
		counts := map[inbox.State]int64{
			inbox.StateReceived: c.Received,
			inbox.StateLeased:   c.Leased,
			inbox.StateWaiting:  c.Waiting,
			inbox.StateDead:     c.Dead,
		}
		for state, n := range counts {
			sendGauge(ch, g.events, float64(n), consumer, string(state))
		}

		sendGauge(ch, g.atLeast, oneIf(c.AtLeast), consumer)
		sendGauge(ch, g.blocked, float64(c.BlockedKeys), consumer)
		sendGauge(ch, g.collisions, float64(c.Collisions), consumer)
		sendGauge(ch, g.refused, float64(c.Refused), consumer)
		sendGauge(ch, g.oldest, c.OldestUnprocessed.Seconds(), consumer)
	}

	for consumer, u := range g.unpublishedByLabel(stats.Unpublished) {
		sendGauge(ch, g.unpublished, float64(u.Events), consumer)
		sendGauge(ch, g.oldestUnpublished, u.Oldest.Seconds(), consumer)
	}

	paused := make(map[string]bool) // consumers may share a label
	for _, consumer := range stats.Paused {
		paused[g.label(consumer)] = true
	}

	for label := range paused {
		sendGauge(ch, g.paused, 1, label)
	}
}

func (g *gauges) collectUpkeep(ch chan<- prometheus.Metric, stats inbox.Stats) {
	for _, u := range stats.Upkeep {
		if !u.LastSuccess.IsZero() {
			sendGauge(ch, g.succeeded, unixSeconds(u.LastSuccess), u.Duty)
		}

		if !u.LastFailure.IsZero() {
			sendGauge(ch, g.failed, unixSeconds(u.LastFailure), u.Duty)
		}
	}
}

// queryHealth queries the database, or waits for a query that is already running.
func (g *gauges) queryHealth(ib *inbox.Inbox) (inbox.Health, error) {
	const onlyKey = "" // all scrapes ask the same question

	answer, err, _ := g.queries.Do(onlyKey, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.Background(), g.timeout)
		defer cancel()

		const defaultTolerance = 0

		health, err := ib.Health(ctx, defaultTolerance)
		// Health also reads failing events, which the database role may not be allowed to see. Fall back to Stats,
		// which has everything except the consumers' states.
		if err != nil && ctx.Err() == nil {
			health.Stats, err = ib.Stats(ctx)
		}

		return health, err
	})
	health, _ := answer.(inbox.Health)

	return health, err
}

// byLabel adds up the numbers of consumers that share a label.
func (g *gauges) byLabel(stats []inbox.ConsumerStats) map[string]inbox.ConsumerStats {
	sums := make(map[string]inbox.ConsumerStats, len(stats))

	for _, c := range stats {
		label := g.label(c.Consumer)
		sum := sums[label]
		sums[label] = inbox.ConsumerStats{
			Received:          sum.Received + c.Received,
			Leased:            sum.Leased + c.Leased,
			Waiting:           sum.Waiting + c.Waiting,
			Dead:              sum.Dead + c.Dead,
			OldestUnprocessed: max(sum.OldestUnprocessed, c.OldestUnprocessed),
			AtLeast:           sum.AtLeast || c.AtLeast,
			BlockedKeys:       sum.BlockedKeys + c.BlockedKeys,
			Collisions:        sum.Collisions + c.Collisions,
			Refused:           sum.Refused + c.Refused,
		}
	}

	return sums
}

func (g *gauges) unpublishedByLabel(stats []inbox.UnpublishedStats) map[string]inbox.UnpublishedStats {
	sums := make(map[string]inbox.UnpublishedStats, len(stats))

	for _, u := range stats {
		label := g.label(u.Consumer)
		sum := sums[label]
		sums[label] = inbox.UnpublishedStats{Events: sum.Events + u.Events, Oldest: max(sum.Oldest, u.Oldest)}
	}

	return sums
}

func sendGauge(ch chan<- prometheus.Metric, d *prometheus.Desc, value float64, labels ...string) {
	ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
}

func unixSeconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }

func oneIf(b bool) float64 {
	if b {
		return 1
	}

	return 0
}
