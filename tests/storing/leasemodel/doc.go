// Package leasemodel models the protocol of store-then-process, and searches all states that the model can reach. To
// run it in the module tests:
//
//	go test ./storing/leasemodel     # -v prints the number of states, and for each removed rule what goes wrong without it
//
// Two workers work on one to three events; in one scenario there is also a process in same-transaction mode. A step is
// one of their transactions, or a statement of a transaction that stays open while a handler runs, or an incident: a
// crash, an expired lease, a lost answer, a redelivery, or an operator's decision. Steps can follow each other in any
// order. Each schedule has at most two to four incidents; everything else is unlimited.
//
// There is no time in the model: a lease may end at any moment, and a pause before a retry is over at once. A worker
// that stalls makes no steps while others do, and then continues with what it remembers, including its bound of the
// ordering key.
//
// In every state and after every step, these properties must hold (see properties.go):
//
//   - The effects of an event are committed once, and it is recorded as completed once.
//   - A delivery that has lost its lease changes nothing.
//   - An event that was acked to the broker is in the ledger, and its payload is kept until it is processed.
//   - Stored outputs are published.
//   - Every delivery that a handler may have seen counts as an attempt, unless the worker returned it while closing.
//   - Of the rows of an ordering key that are not dead, exactly one is active and at most one is leased. Events are
//     processed in the order in which they were stored, unless one of them becomes a dead letter.
//   - Under strict order, that order has no exception, and no row is active beside a dead letter.
//   - From every state, all events can still be completed or become dead letters.
//
// The second test removes one rule of the protocol at a time, and expects the search to find a schedule that violates a
// property.
//
// A second, smaller model (direct.go) has messages that are handled without being stored, by two processes and across rebalances.
// Their effects must be committed once and in the broker's order, whichever of them fail or are stored during a pause.
//
// This is where the rules are in the code, below internal. Their statements are in engines/<engine>/messages.go and ledger.go.
//
//	store.go     storing, and the ack afterwards           worker/store.go; store/queue/store.go
//	dispatch.go  fetching, returning, renewing             worker/fetch.go, dispatch.go, lease.go
//	finish.go    ack, nack, dead letters, InTx, middleware worker/delivery.go, complete.go; store/queue/complete.go
//	order.go     ordering keys, operators' actions         store/queue/order.go, change.go
//	sametx.go    taking over in same-transaction mode      process/claim.go
//	direct.go    a stored message holds its key            worker/order.go; process/held.go; store/ordering.go
//
// If you change a rule there, change it here first.
package leasemodel
