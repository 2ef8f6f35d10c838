// Package worker retries messages from the database instead of from the broker. It receives messages from a broker,
// stores them, and dispatches them to a router, with leases, retries and dead letters. The inbox presents it as a
// [message.Subscriber]. With WithStoreOnFailure, as under Inbox.AddHandler, a message is dispatched first, and is
// stored only if it fails.
//
// In one Subscribe, a message takes this path:
//
//	broker -> receive -> store -> table -> fetch -> dispatch -> handler -> complete -> table
//	                          \____________________/
//	                 stored already leased, if a slot is free
//
// The "reader" is whoever reads the channel that Subscribe returns, normally a router. A "slot" is the right to hold
// one leased message; a subscription has Settings.Concurrency slots. A "direct" message is dispatched straight from the
// broker, without a slot. The "middleware" is Inbox.Middleware.
//
// The files on that path, with their goroutines and locks:
//
//	receive.go       reads from the broker; one goroutine per broker subscription
//	store.go         identifies and stores batches of messages; two goroutines
//	unstored.go      dispatches a message without storing it, and stores it after a failure
//	fetch.go         leases due messages; one goroutine per shard, which owns the cursor; backlogs.mu, backlog.mu
//	dispatch.go      sends messages to the router; one goroutine, and one per running handler
//	delivery.go      the state of one dispatched message; atomics, and its attempt.Attempt
//	decide.go        the pure function that turns an ended attempt and its ack or nack into an outcome
//	lease.go         limits and renews leases; one goroutine finds ending leases, one renews them; leases.mu, slots.mu
//	complete.go      records outcomes; one goroutine; postponing.mu
//
// The files that set it up:
//
//	host.go          the settings and services that the inbox supplies
//	workers.go       the subscribers of one inbox; Workers.mu
//	subscriber.go    one message.Subscriber; subscriber.mu
//	subscription.go  one Subscribe, from its start to its shutdown
//	watch.go         polls the database for due messages and paused consumers; one goroutine per shard
//
// The files for special cases:
//
//	order.go         keeps the messages of an ordering key in order on their way into the table
//	lanes.go         with shard keys, one goroutine per shard stores, renews or completes; lanes.mu
//	crashes.go       runs a message alone if it may have crashed the process; atomics
//	breaker.go       recognises an open circuit breaker; atomics
//	ids.go           two events with one id; identifies a requeued dead letter that arrived without an id
//	poison.go        copies of dead letters for a poison topic; one goroutine
//	unstorable.go    messages that the database cannot store; unstorable.mu
//	stray.go         refuses the ack of a stored message that has lost its context; a sync.Map for the process
//	mistakes.go      wiring mistakes of the service, most of which are passed to package advice
package worker
