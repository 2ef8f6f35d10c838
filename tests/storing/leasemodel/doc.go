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
// This is where the rules are in the code, below internal. The files of the statements are in engines/<engine>.
//
//	store.go     storing, and the ack afterwards
//	             code: worker/store.go, storeleased.go, ack.go; store/queue/store.go
//	             statements: messages.go
//	dispatch.go  fetching, returning, renewing
//	             code: worker/fetch.go, dispatch.go, lease.go
//	             statements: messages.go
//	finish.go    ack, nack, dead letters, InTx, middleware
//	             code: worker/await.go, delivery.go, decide.go, crashes.go, complete.go; store/queue/complete.go;
//	             core/claims/leased.go
//	             statements: messages.go, ledger.go
//	order.go     ordering keys, operators' actions
//	             code: store/queue/order.go, bounds.go, change.go; ops/operator/resolve.go
//	             statements: order.go, resolve.go
//	sametx.go    same-transaction mode meets a stored event
//	             code: core/process/process.go (Insert), claim.go
//	             statements: ledger.go
//	direct.go    a stored message holds its key
//	             code: worker/order.go, storeleased.go; core/claims/held.go; store/ordering.go
//	             statements: held.go
//
// In sametx.go, the model differs from the code: the model takes over a stored message that is due. The code leaves
// every stored message to the workers, and takes over only an event whose stored message is gone.
//
// If you change a rule there, change it here first.
package leasemodel
