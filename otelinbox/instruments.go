package otelinbox

import (
	"errors"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

// instruments has the instruments that the hooks update.
type instruments struct {
	meter metric.Meter
	name  attribute.KeyValue // the attribute inbox.name, which every measurement has

	processed, duplicates, collisions, failures, postponed, retries, dead, leasesLost metric.Int64Counter
	purged, archived, passes                                                          metric.Int64Counter

	step, lag, handler metric.Float64Histogram
	batch              metric.Int64Histogram
}

func newInstruments(c config) (*instruments, error) {
	var (
		in      = &instruments{meter: c.meters.Meter(scope), name: attribute.String("inbox.name", validUTF8(c.name))}
		errs    []error
		counter = func(name, unit, description string) metric.Int64Counter {
			i, err := in.meter.Int64Counter(name, metric.WithUnit(unit), metric.WithDescription(description))
			errs = append(errs, err)

			return i
		}
		seconds = func(name, description string) metric.Float64Histogram {
			i, err := in.meter.Float64Histogram(name, metric.WithUnit("s"), metric.WithDescription(description),
				metric.WithExplicitBucketBoundaries(0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1,
					2.5, 5, 10, 30, 60, 600, 3600, 86400))
			errs = append(errs, err)

			return i
		}
	)

	in.processed = counter("inbox.events.processed", "{event}", "Events whose handler's transaction was committed.")
	in.duplicates = counter("inbox.events.duplicates", "{event}",
		"Deliveries of events that were already processed or stored.")
	in.collisions = counter("inbox.events.collisions", "{event}",
		"Duplicates whose payload differed from the first delivery.")
	in.failures = counter("inbox.attempts.failed", "{attempt}", "Failed attempts.")
	in.postponed = counter("inbox.attempts.postponed", "{attempt}",
		"Failed attempts whose handler has called RetryAfter.")
	in.retries = counter("inbox.attempts.retried", "{attempt}",
		"Transactions retried after a serialization failure, a deadlock or a busy database.")
	in.dead = counter("inbox.dead_letters", "{message}", "Messages that became dead letters.")
	in.leasesLost = counter("inbox.leases.lost", "{lease}", "Leases that were lost while a handler was running.")
	in.purged = counter("inbox.rows.purged", "{row}", "Event records deleted by purging.")
	in.archived = counter("inbox.rows.archived", "{row}", "Rows that the archive has accepted.")
	in.passes = counter("inbox.upkeep.passes", "{pass}", "Runs of each upkeep task in this process.")
	in.step = seconds("inbox.step.duration", "Duration of a processing step, across all consumers.")
	in.lag = seconds("inbox.event.lag", "Time from an event's creation to its commit, for events that have a time.")

	// Each bucket costs a series for each consumer, and an empty list would select the SDK's default buckets.
	handler, err := in.meter.Float64Histogram("inbox.handler.duration", metric.WithUnit("s"),
		metric.WithDescription("Duration of handler calls."), metric.WithExplicitBucketBoundaries(1))
	in.handler = handler
	errs = append(errs, err)

	batch, err := in.meter.Int64Histogram("inbox.batch.size", metric.WithUnit("{event}"),
		metric.WithDescription("Number of events that shared a step."),
		metric.WithExplicitBucketBoundaries(1, 2, 4, 8, 16, 32, 64, 128, 256, 512))
	in.batch = batch

	return in, errors.Join(append(errs, err)...)
}

// ofConsumer returns the attributes for a measurement of one consumer.
func (in *instruments) ofConsumer(consumer string, more ...attribute.KeyValue) metric.MeasurementOption {
	group := attribute.String("messaging.consumer.group.name", validUTF8(consumer))

	return metric.WithAttributes(append(more, in.name, group)...)
}
