// Package attempt holds the state of one attempt at one message, which the router, the worker and the transaction share.
//
// A subscriber of the inbox creates the [Attempt] when it dispatches a message. For any other message, the middleware creates
// it. The parts of the package are:
//
//   - [From] is the only way from a context to its attempt, and a [Position] is the only value that the inbox adds to a context.
//   - A [State] changes only through the methods in change.go, which refuse illegal transitions.
//   - [Decide] is the pure function that turns the final state and the router's answer into the message's outcome.
//
// Attempt.mu guards the state. Attempt.storing is taken first, and is held while a running attempt's message is being stored.
package attempt
