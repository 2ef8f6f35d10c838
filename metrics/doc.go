// Package metrics exports Prometheus metrics about an inbox: counters and histograms fed by its hooks, and gauges read
// from the database on each scrape.
//
//	m, err := metrics.New(prometheus.DefaultRegisterer)
//	ib, err := inbox.New(db, inbox.Postgres, inbox.WithHooks(m.Hooks()))
//	m.Watch(ib)
//	m.WatchSubscriber("billing", subscriber) // presets only
//
// Watermill's own metrics (components/metrics) describe handlers, publishers and subscribers; this package describes
// events. The consumer label is the router's handler name (handler_name in Watermill's metrics), unless
// [inbox.WithConsumer] is set. Labels never contain ids, sources, types or other values from messages.
package metrics
