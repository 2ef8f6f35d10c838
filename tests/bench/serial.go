package main

import (
	"context"

	"github.com/watermill-inbox/inbox"
)

const serialLegend = `
Watermill's     a handler under Inbox.Middleware, behind Watermill's own subscriber
default         the same behind NewSubscriber of brokers/ without options, which handles one message at a time
WithPrefetch    the same with WithPrefetch(16)
WithoutOrder    Inbox.AddConsumerHandler with WithoutOrder, behind NewSubscriber without options
WithConcurrency Inbox.Subscriber with WithConcurrency(16) and a handler in InTx, behind NewSubscriber without options

"default" should reach 0.9 of the first row. The other rows should reach 0.95 of their ratios in make bench_released.
`

// serial measures the default of one call at a time, and the options that ask for concurrency.
func serial(ctx context.Context, b bench) error {
	widths := map[string][]int{"kafka": {1}, "rabbitmq": {1}, "nats": {1}}
	anyOrder := []inbox.SubscriberOption{inbox.WithoutOrder()}
	sixteen := []inbox.SubscriberOption{inbox.WithConcurrency(16)}

	return b.onBrokers(ctx, widths, serialLegend, func(r *brokerRoute) []contestant {
		return []contestant{
			{name: "Watermill's", mode: sameTransaction},
			{name: "default", mode: sameTransaction, open: r.withPrefetch(0), aim: 0.9},
			{name: "WithPrefetch", mode: sameTransaction, open: r.withPrefetch(16)},
			{name: "WithoutOrder", mode: addedHandler, fast: true, open: r.withPrefetch(0), handlerOpts: anyOrder},
			{name: "WithConcurrency", mode: storeInTx, open: r.withPrefetch(0), handlerOpts: sixteen},
		}
	})
}

// prefetchOption returns a broker module's WithPrefetch(n), or no option for 0.
func prefetchOption[Option any](withPrefetch func(int) Option, n int) []Option {
	if n == 0 {
		return nil
	}

	return []Option{withPrefetch(n)}
}
