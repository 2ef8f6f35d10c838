// Package otelinbox traces events through an inbox with OpenTelemetry, and exports the metrics of package metrics.
// The gauges need [Telemetry.Watch].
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
package otelinbox
