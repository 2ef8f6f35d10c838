package store

import "context"

// Guard protects the claims of a transaction on a server that can end the transaction unnoticed, and then commits each later
// statement by itself. Engaging a guard costs round trips, so it stays idle while the inbox sees every statement succeed.
//
// The caller has exclusive use of the connection. After an error, it must roll the transaction back.
type Guard interface {
	// Admit precedes each statement of a handler. mayEndTx says that the statement could end the transaction without
	// failing, which engages the guard.
	Admit(ctx context.Context, mayEndTx bool) error
	// Engage follows a failed statement, and precedes statements that the inbox does not see. Further calls do nothing.
	Engage(ctx context.Context) error
	// IsEngaged is safe for concurrent use.
	IsEngaged() bool
}
