// Package figures lists the gauges that the modules metrics and otelinbox both read from [inbox.Stats].
package figures

import (
	"context"
	"math"
	"time"

	"github.com/watermill-inbox/inbox"
)

// Gauge is a figure of an inbox.
type Gauge struct {
	Prometheus, OTel string // its names, without the prefixes "inbox_" and "inbox."
	Unit, Help       string
	Series
}

// Series says how a gauge's values are read and labelled.
type Series struct {
	Labels []string
	Read   func(inbox.Stats, Report)
	// Combine merges the values of consumers that share a label. Only a gauge of consumers has it.
	Combine func(a, b float64) float64
}

// IsOfConsumers reports whether the first label is the name of a consumer.
func (s Series) IsOfConsumers() bool { return s.Combine != nil }

// Report gets a gauge's value, and the values of its labels.
type Report func(value float64, labels ...string)

// All has every gauge.
var All = []Gauge{
	{
		"partitions", "partitions", "{partition}", "Number of partitions of the inbox table, or 0 if it is not partitioned.",
		ofInbox(func(s inbox.Stats) float64 { return float64(s.Partitions) }),
	}, {
		"oldest_partition_end_timestamp_seconds", "partitions.oldest_end", "s", "Unix time at which the oldest partition's period ends.",
		Series{Read: func(s inbox.Stats, report Report) { report.unixTime(s.OldestPartition) }},
	}, {
		"table_bytes", "size", "By", "Size of the inbox's tables on disk, including indexes.",
		ofInbox(func(s inbox.Stats) float64 { return float64(s.Bytes) }),
	}, {
		"retention_seconds", "retention", "s", "Retention of processed events, or 0 if they are kept forever.",
		ofInbox(func(s inbox.Stats) float64 { return s.Retention.Seconds() }),
	}, {
		"unfinished_events", "unfinished", "{event}", "Number of unfinished stored events and dead letters, by state.",
		Series{Labels: []string{"consumer", "state"}, Read: readUnfinished, Combine: sum},
	}, {
		"unfinished_events_at_least", "unfinished.at_least", "1", "Whether the numbers of unfinished events are lower bounds.",
		ofConsumers(math.Max, func(c inbox.ConsumerStats) float64 { return OneIf[float64](c.AtLeast) }),
	}, {
		"oldest_unprocessed_seconds", "unprocessed.oldest", "s", "Age of the oldest stored event that is neither processed nor dead.",
		ofConsumers(math.Max, func(c inbox.ConsumerStats) float64 { return c.OldestUnprocessed.Seconds() }),
	}, {
		"blocked_keys", "blocked_keys", "{key}", "Ordering keys that a dead letter blocks.",
		ofConsumers(sum, func(c inbox.ConsumerStats) float64 { return float64(c.BlockedKeys) }),
	}, {
		"collision_letters", "collision_letters", "{message}", "Number of duplicates with another payload that wait for a decision.",
		ofConsumers(sum, func(c inbox.ConsumerStats) float64 { return float64(c.Collisions) }),
	}, {
		"refused_letters", "refused_letters", "{message}", "Number of stored letters of refused events.",
		ofConsumers(sum, func(c inbox.ConsumerStats) float64 { return float64(c.Refused) }),
	}, {
		"unpublished_events", "unpublished", "{event}", "Number of handled events whose messages wait to be published.",
		ofOutputs(sum, func(u inbox.UnpublishedStats) float64 { return float64(u.Events) }),
	}, {
		"oldest_unpublished_seconds", "unpublished.oldest", "s", "How long the oldest unpublished messages have waited.",
		ofOutputs(math.Max, func(u inbox.UnpublishedStats) float64 { return u.Oldest.Seconds() }),
	}, {
		"paused", "paused", "1", "1 for each consumer that is paused.",
		Series{Labels: []string{"consumer"}, Read: readPaused, Combine: math.Max},
	}, {
		"upkeep_last_success_timestamp_seconds", "upkeep.last_success", "s", "Unix time of an upkeep task's last success, in any process.",
		ofDuties(func(u inbox.UpkeepStats) time.Time { return u.LastSuccess }),
	}, {
		"upkeep_last_failure_timestamp_seconds", "upkeep.last_failure", "s", "Unix time of an upkeep task's last failure, in any process.",
		ofDuties(func(u inbox.UpkeepStats) time.Time { return u.LastFailure }),
	},
}

func sum(a, b float64) float64 { return a + b }

func ofInbox(value func(inbox.Stats) float64) Series {
	return Series{Read: func(s inbox.Stats, report Report) { report(value(s)) }}
}

func ofConsumers(combine func(a, b float64) float64, value func(inbox.ConsumerStats) float64) Series {
	return Series{Labels: []string{"consumer"}, Combine: combine, Read: func(s inbox.Stats, report Report) {
		for _, c := range s.Consumers {
			report(value(c), c.Consumer)
		}
	}}
}

func ofOutputs(combine func(a, b float64) float64, value func(inbox.UnpublishedStats) float64) Series {
	return Series{Labels: []string{"consumer"}, Combine: combine, Read: func(s inbox.Stats, report Report) {
		for _, u := range s.Unpublished {
			report(value(u), u.Consumer)
		}
	}}
}

func ofDuties(value func(inbox.UpkeepStats) time.Time) Series {
	return Series{Labels: []string{"duty"}, Read: func(s inbox.Stats, report Report) {
		for _, u := range s.Upkeep {
			report.unixTime(value(u), u.Duty)
		}
	}}
}

func readPaused(s inbox.Stats, report Report) {
	for _, consumer := range s.Paused {
		report(1, consumer)
	}
}

func readUnfinished(s inbox.Stats, report Report) {
	for _, c := range s.Consumers {
		report(float64(c.Received), c.Consumer, string(inbox.StateReceived))
		report(float64(c.Leased), c.Consumer, string(inbox.StateLeased))
		report(float64(c.Waiting), c.Consumer, string(inbox.StateWaiting))
		report(float64(c.Dead), c.Consumer, string(inbox.StateDead))
	}
}

// unixTime reports t in seconds, unless it is zero.
func (report Report) unixTime(t time.Time, labels ...string) {
	if !t.IsZero() {
		report(float64(t.UnixMilli())/1000, labels...)
	}
}

// OneIf returns 1 for true, and 0 for false.
func OneIf[N int64 | float64](b bool) N {
	if b {
		return 1
	}

	return 0
}

// Health is [inbox.Inbox.Health] with the default tolerances. Health also reads failing events, which the database role
// may not be allowed to see. The result then has only Stats, which has everything except the consumers' states.
func Health(ctx context.Context, ib *inbox.Inbox) (inbox.Health, error) {
	health, err := ib.Health(ctx, 0)
	if err != nil && ctx.Err() == nil {
		health.Stats, err = ib.Stats(ctx)
	}

	return health, err
}
