package otelinbox

import (
	"context"
	"errors"
	"os"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"golang.org/x/sync/singleflight"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// queryTimeout is how long a collection waits for the database. It is short, and the callback returns no error, because
// the metrics of the whole process are lost if a collection fails or exceeds the timeout of OpenTelemetry's reader.
const queryTimeout = 2 * time.Second

// gauges are read from the database when metrics are collected.
type gauges struct {
	*instruments

	queries singleflight.Group // concurrent collections share a query

	up, unfinished, atLeast, oldest, blocked, paused metric.Int64ObservableGauge
	succeeded, failed                                metric.Int64ObservableGauge
	retention, partitions, partitionEnd, size        metric.Int64ObservableGauge
	state, unpublished, oldestUnpublished            metric.Int64ObservableGauge
	ready, scalesToZero, collisionLetters, refused   metric.Int64ObservableGauge
}

// Watch adds metrics that are read from the database of an inbox on each collection: each consumer's state according to
// [inbox.Inbox.Health], unfinished messages, their age, unpublished messages, pauses, the upkeep and the size of the
// tables. If the database does not answer within 2 s, inbox.up is 0 and the other gauges are omitted. Call stop to
// remove them.
//
// The gauge inbox.subscriber.ready comes from this process's heartbeat, so it needs [inbox.Inbox.Plugin] or
// [inbox.Inbox.Run]. [inbox.Inbox.Health] says which subscribers are checked.
func (t *Telemetry) Watch(ib *inbox.Inbox) (stop func() error, err error) {
	if ib == nil {
		return nil, errors.New("otelinbox: Watch: inbox is nil")
	}

	g, all, err := newGauges(t.instruments)
	if err != nil {
		return nil, err
	}

	registration, err := t.instruments.meter.RegisterCallback(func(ctx context.Context, o metric.Observer) error {
		g.observe(ctx, o, ib)

		return nil
	}, all...)
	if err != nil {
		return nil, err
	}

	return registration.Unregister, nil
}

// newGauges creates the gauges. It also returns them as a list, for which the caller registers a callback.
func newGauges(in *instruments) (g *gauges, all []metric.Observable, err error) {
	var (
		errs  []error
		gauge = func(name, unit, description string) metric.Int64ObservableGauge {
			i, err := in.meter.Int64ObservableGauge(name, metric.WithUnit(unit),
				metric.WithDescription(description))
			all = append(all, i)
			errs = append(errs, err)

			return i
		}
	)

	g = &gauges{
		instruments: in,
		up:          gauge("inbox.up", "1", "Whether the database answered in time."),
		state: gauge("inbox.consumer.state", "",
			"1 for the current state of each consumer, across all processes."),
		ready: gauge("inbox.subscriber.ready", "",
			"Whether the consumer's subscriber in this process can receive messages from its broker."),
		scalesToZero: gauge("inbox.scales_to_zero", "",
			"Whether all consumers of this process are marked as scaling to zero or as retired."),
		unfinished: gauge("inbox.unfinished", "{event}",
			"Number of unfinished stored events and dead letters, by state."),
		atLeast: gauge("inbox.unfinished.at_least", "1",
			"Whether the numbers of unfinished events are lower bounds."),
		oldest: gauge("inbox.unprocessed.oldest", "s",
			"Age of the oldest stored event that is neither processed nor dead."),
		blocked: gauge("inbox.blocked_keys", "{key}", "Ordering keys that a dead letter blocks."),
		paused:  gauge("inbox.paused", "1", "1 for each consumer that is paused."),
		collisionLetters: gauge("inbox.collision_letters", "{message}",
			"Number of duplicates with another payload that wait for a decision."),
		refused: gauge("inbox.refused_letters", "{message}", "Number of stored letters of refused events."),
		succeeded: gauge("inbox.upkeep.last_success", "s",
			"Unix time of an upkeep task's last success, in any process."),
		failed: gauge("inbox.upkeep.last_failure", "s",
			"Unix time of an upkeep task's last failure, in any process."),
		retention: gauge("inbox.retention", "s", "Retention of processed events, or 0 if they are kept forever."),
		partitions: gauge("inbox.partitions", "{partition}",
			"Number of partitions of the inbox table, or 0 if it is not partitioned."),
		partitionEnd: gauge("inbox.partitions.oldest_end", "s",
			"Unix time at which the oldest partition's period ends."),
		size: gauge("inbox.size", "By", "Size of the inbox's tables on disk, including indexes."),

		unpublished: gauge("inbox.unpublished", "{event}",
			"Number of handled events whose messages wait to be published."),
		oldestUnpublished: gauge("inbox.unpublished.oldest", "s",
			"How long the oldest unpublished messages have waited."),
	}

	return g, all, errors.Join(errs...)
}

// observe reports the gauges for one collection.
func (g *gauges) observe(ctx context.Context, o metric.Observer, ib *inbox.Inbox) {
	health, err := g.queryHealth(ctx, ib)
	stats := health.Stats

	o.ObserveInt64(g.up, oneIf(err == nil && !stats.Outage), metric.WithAttributes(g.name))

	if err != nil {
		return
	}

	g.observeTables(o, stats)

	for _, c := range health.Consumers {
		o.ObserveInt64(g.state, 1, g.ofConsumer(c.Consumer, attribute.String("inbox.state", string(c.State))))
	}

	g.observeOwnConsumers(ctx, o, health)
	g.observeBacklog(o, stats)
	g.observeUpkeep(o, stats)
}

func (g *gauges) observeTables(o metric.Observer, stats inbox.Stats) {
	ofInbox := metric.WithAttributes(g.name)

	o.ObserveInt64(g.retention, int64(stats.Retention.Seconds()), ofInbox)
	o.ObserveInt64(g.partitions, int64(stats.Partitions), ofInbox)
	o.ObserveInt64(g.size, stats.Bytes, ofInbox)

	if !stats.OldestPartition.IsZero() {
		o.ObserveInt64(g.partitionEnd, stats.OldestPartition.Unix(), ofInbox)
	}
}

// observeBacklog reports each consumer's unfinished messages and unpublished outputs, and the paused consumers.
func (g *gauges) observeBacklog(o metric.Observer, stats inbox.Stats) {
	for _, c := range stats.Consumers {
		counts := map[inbox.State]int64{
			inbox.StateReceived: c.Received,
			inbox.StateLeased:   c.Leased,
			inbox.StateWaiting:  c.Waiting,
			inbox.StateDead:     c.Dead,
		}
		for state, count := range counts {
			attributes := g.ofConsumer(c.Consumer, attribute.String("inbox.state", string(state)))
			o.ObserveInt64(g.unfinished, count, attributes)
		}

		o.ObserveInt64(g.atLeast, oneIf(c.AtLeast), g.ofConsumer(c.Consumer))
		o.ObserveInt64(g.blocked, c.BlockedKeys, g.ofConsumer(c.Consumer))
		o.ObserveInt64(g.collisionLetters, c.Collisions, g.ofConsumer(c.Consumer))
		o.ObserveInt64(g.refused, c.Refused, g.ofConsumer(c.Consumer))
		o.ObserveInt64(g.oldest, int64(c.OldestUnprocessed.Seconds()), g.ofConsumer(c.Consumer))
	}

	for _, u := range stats.Unpublished {
		o.ObserveInt64(g.unpublished, u.Events, g.ofConsumer(u.Consumer))
		o.ObserveInt64(g.oldestUnpublished, int64(u.Oldest.Seconds()), g.ofConsumer(u.Consumer))
	}

	for _, consumer := range stats.Paused {
		o.ObserveInt64(g.paused, 1, g.ofConsumer(consumer))
	}
}

func (g *gauges) observeUpkeep(o metric.Observer, stats inbox.Stats) {
	for _, u := range stats.Upkeep {
		duty := metric.WithAttributes(g.name, attribute.String("inbox.duty", u.Duty))
		if !u.LastSuccess.IsZero() {
			o.ObserveInt64(g.succeeded, u.LastSuccess.Unix(), duty)
		}

		if !u.LastFailure.IsZero() {
			o.ObserveInt64(g.failed, u.LastFailure.Unix(), duty)
		}
	}
}

// observeOwnConsumers reports the readiness and the marks of this process's consumers, and starts their counters.
func (g *gauges) observeOwnConsumers(ctx context.Context, o metric.Observer, health inbox.Health) {
	if len(health.Consumers) == 0 {
		return
	}

	own := ownReadiness(health)
	allMarked := true

	for _, c := range health.Consumers {
		isReady, isOwn := own[c.Consumer]
		if isOwn {
			// Before a handler's first message, only the state knows of the handler's subscription.
			o.ObserveInt64(g.ready, oneIf(isReady && c.State != inbox.HealthUnready), g.ofConsumer(c.Consumer))
		}

		// If the process has not reported its consumers, it may run any consumer.
		if isOwn || len(own) == 0 {
			allMarked = allMarked && c.Mark != inbox.MarkNone
			g.startCounters(ctx, c.Consumer)
		}
	}

	o.ObserveInt64(g.scalesToZero, oneIf(allMarked), metric.WithAttributes(g.name))
}

// ownReadiness returns the consumers in this process's heartbeats, and whether each can receive messages. A restarted
// container has the host and the PID of its predecessor, so one ready heartbeat suffices.
func ownReadiness(health inbox.Health) map[string]bool {
	host, _ := os.Hostname() // after an error, the heartbeat's host is empty too
	own := make(map[string]bool)

	for _, p := range health.Processes {
		if p.Host != bridge.Printable(host) || p.PID != os.Getpid() {
			continue
		}

		for _, c := range p.Consumers {
			isReady := p.State == inbox.ProcessAlive && c.Unready == ""
			own[c.Consumer] = own[c.Consumer] || isReady
		}
	}

	return own
}

// startCounters adds 0 to a consumer's counters, because a backend sees no increase when a counter first appears as 1.
func (g *gauges) startCounters(ctx context.Context, consumer string) {
	counters := []metric.Int64Counter{g.processed, g.duplicates, g.failures, g.retries, g.dead, g.leasesLost}
	for _, counter := range counters {
		counter.Add(ctx, 0, g.ofConsumer(consumer))
	}
}

// queryHealth queries the database, or waits for a query that is already running. It returns when ctx ends, even if the
// driver does not.
func (g *gauges) queryHealth(ctx context.Context, ib *inbox.Inbox) (health inbox.Health, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	answer := g.queries.DoChan("", func() (any, error) { // there is only one kind of query, so its key is empty
		// Other collections may share this query, so it must not end with the context of the collection that began it.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), queryTimeout)
		defer cancel()

		health, err := ib.Health(ctx, 0) // 0 selects the default tolerances for alarms
		// Health also reads failing events, which the database role may not be allowed to see. Fall back to Stats,
		// which has everything except the consumers' states.
		if err != nil && ctx.Err() == nil {
			health.Stats, err = ib.Stats(ctx)
		}

		return health, err
	})

	select {
	case a := <-answer:
		health, _ = a.Val.(inbox.Health)

		return health, a.Err
	case <-ctx.Done():
		return health, ctx.Err()
	}
}

func oneIf(b bool) int64 {
	if b {
		return 1
	}

	return 0
}
