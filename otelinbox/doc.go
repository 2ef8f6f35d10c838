// Package otelinbox traces and measures events in an inbox with OpenTelemetry.
//
//	t, err := otelinbox.New()
//	ib, err := inbox.New(db, inbox.Postgres, inbox.WithHooks(t.Hooks()))
//	router.AddMiddleware(inbox.FailuresOnly(poisonQueue), retry.Middleware, t.Middleware, ib.Middleware, timeout)
//	events, err := ib.Publisher("events", t.Publisher(publisher))
//
// The producer's trace context travels in the message's metadata, by default as W3C's traceparent. Stored messages keep
// it, so all attempts at a message are in the same trace:
//
//	send (producer)
//	├── receive   by Subscriber, when the broker delivers the message
//	│   └── store     in store-then-process
//	└── process   by Middleware, for each attempt; spans of the handler are below it
//	    ├── claim
//	    ├── handler
//	    ├── commit
//	    └── complete  in store-then-process
//
// A step that several events share gets its own trace, with links to their traces.
//
// Attributes follow the semantic conventions for messaging. They contain ids, names and numbers, but no payloads,
// metadata or error messages, which might quote a payload. The error.type attribute is the Go type of an error.
//
// # Metrics
//
// The metrics and their attributes have other names than in package metrics, so the project's alerts and dashboard do
// not work with this package. If both packages export to one Prometheus registry, the scrape fails; pass a no-op
// provider to [WithMeterProvider]. See [Monitoring].
//
// [Telemetry.Hooks] updates these counters:
//
//	inbox.events.processed    inbox.attempts.failed     inbox.dead_letters   inbox.rows.purged
//	inbox.events.duplicates   inbox.attempts.postponed  inbox.leases.lost    inbox.rows.archived
//	inbox.events.collisions   inbox.attempts.retried    inbox.upkeep.passes
//
// It also updates these histograms:
//
//	inbox.step.duration  inbox.handler.duration  inbox.batch.size  inbox.event.lag
//
// [Telemetry.Watch] adds these gauges:
//
//	inbox.up                inbox.unfinished           inbox.paused               inbox.size
//	inbox.consumer.state    inbox.unfinished.at_least  inbox.blocked_keys         inbox.retention
//	inbox.subscriber.ready  inbox.unprocessed.oldest   inbox.upkeep.last_success  inbox.partitions
//	inbox.scales_to_zero    inbox.unpublished          inbox.upkeep.last_failure  inbox.partitions.oldest_end
//	                        inbox.unpublished.oldest   inbox.collision_letters    inbox.refused_letters
//
// The attribute messaging.consumer.group.name names the consumer.
//
// [Monitoring]: https://github.com/watermill-inbox/inbox/blob/main/docs/monitoring.md#opentelemetrys-metrics
package otelinbox
