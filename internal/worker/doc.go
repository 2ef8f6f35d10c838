// Package worker implements store-then-process: it receives messages from a broker, stores them, and dispatches stored
// messages to a router, with leases, retries and dead letters. The inbox presents it as a [message.Subscriber].
//
// In one Subscribe, a message takes this way:
//
//	broker -> receive -> store -> table -> fetch -> dispatch -> handler -> complete -> table
//	                          \____________________/
//	                        if there are free slots, already leased
//
// The parts, their goroutines, and what guards their state:
//
//	receiver (receive.go, store.go)   one goroutine per subscription to the broker, and two that store
//	backlog (backlog.go, fetch.go)    one per shard that fetches; only it uses the cursor; backlogs.mu, backlog.mu
//	lanes (lanes.go)                  with shard keys, one per shard that stores, renews or completes; lanes.mu
//	dispatch.go                       one that sends messages to the reader, and one per message that a handler has
//	leases (lease.go)                 one that looks for leases that end, and one that renews them; leases.mu
//	complete.go                       one that records outcomes; postponing.mu
//	slots (slots.go)                  the number of messages to lease; slots.mu
//	delivery (delivery.go)            one message; atomics, and its attempt.Attempt
//	breaker.go, values.go             what is known about the handler; atomics, streak.mu
//	unstorable (unstorable.go)        deliveries of messages that could not be stored; unstorable.mu
//	isolation (isolation.go)          suspects of a crash run alone, led by the goroutine that fetches; atomics
//	lifetime (lifetime.go)            the end of a Subscribe; only channels and contexts
//	Workers (workers.go)              the subscribers of one inbox; Workers.mu
package worker
