package mysql

import (
	"context"
	"database/sql/driver"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A handler's own SQL can commit the transaction, and the claim with it. These methods let the inbox find out whether
// that has happened; see [store.CommitDetector].

var _ store.CommitDetector = Engine{}

// EnsureStamp does nothing, because every claim already writes the transaction's stamp, a random number, to its row.
func (Engine) EnsureStamp(context.Context, *store.Tx) error { return nil }

// MayHaveEnded is true for any working connection, because the status flags cannot rule a commit out. An engaged guard
// (see guard.go) has turned autocommit off, so the statement after a commit begins a new transaction.
func (Engine) MayHaveEnded(tx *store.Tx) (working bool) {
	_ = tx.OnConn(func(driverConn any) error { // a closed connection is not working
		validator, ok := driverConn.(driver.Validator)
		working = !ok || validator.IsValid()

		return nil
	})

	return working
}

// IsClaimedBy reports whether the event's row has this stamp.
func (Engine) IsClaimedBy(ctx context.Context, tx *store.Tx, stamp string, key identity.Key) (bool, error) {
	found, err := store.Get[string](ctx, tx, stampOf, routedArgs(tx, key[:])...)

	return found == stamp, err
}
