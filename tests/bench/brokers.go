package main

import (
	"context"
	"database/sql"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

const brokersLegend = `
plain                      the handler, one INSERT in a transaction of its own, behind Watermill's subscriber, no inbox
plain, prefetched          the same behind the prefetching subscriber of brokers/, 1,024 messages in flight
same transaction           the handler under Inbox.Middleware
same transaction, batched  the same prefetched and with WithBatching(256)
store                      Inbox.Subscriber, to the broker's acks; nobody reads what is dispatched
store, InTx                Inbox.Subscriber and a handler in InTx
store, InTx, batched       the same prefetched and with WithBatching(256)

Each run works off a topic of its own that was filled before. Afterwards the effects are counted: an event that was lost, or one that an
inbox has let through twice, ends the bench.
`

// brokers compares handlers behind real brokers.
func brokers(ctx context.Context, b bench) (err error) {
	return b.onBrokers(ctx, map[string][]int{"kafka": {1, 8, 64}, "rabbitmq": {1, 8}, "nats": {1, 8}}, brokersLegend,
		func(r *brokerRoute) []contestant { return contestants(brokerAims[r.broker][r.width]) })
}

// brokerAims are the aims of the fastest contestants, by broker and width: for same transaction, and for store with
// InTx.
var brokerAims = map[string]map[int][2]float64{
	"kafka":    {1: {8, 4}, 8: {4, 2}, 64: {3, 2}},
	"rabbitmq": {1: {5, 3}, 8: {3, 2}},
	"nats":     {1: {5, 3}, 8: {3, 2}},
}

// contestant is a way to handle events.
type contestant struct {
	name       string
	aim        float64
	fast       bool
	prefetched bool
	mode       mode
	charge     func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error // for together
	opts       []inbox.Option

	open        opener                   // replaces the subscriber that prefetched chooses
	handlerOpts []inbox.SubscriberOption // for storeInTx and addedHandler
}

type mode int

const (
	withoutInbox mode = iota
	sameTransaction
	storeOnly
	storeInTx
	addedHandler  // under Inbox.AddConsumerHandler
	together      // a handler for many messages, in the same transaction
	databaseAlone // without a broker
)

func contestants(aims [2]float64) []contestant {
	return []contestant{
		{name: "plain", mode: withoutInbox},
		{name: "plain, prefetched", mode: withoutInbox, prefetched: true, fast: true},
		{name: "same transaction", mode: sameTransaction},
		{name: "same transaction, batched", mode: sameTransaction, prefetched: true, fast: true, opts: batching(), aim: aims[0]},
		{name: "store", mode: storeOnly},
		{name: "store, InTx", mode: storeInTx},
		{name: "store, InTx, batched", mode: storeInTx, prefetched: true, fast: true, opts: batching(), aim: aims[1]},
	}
}
