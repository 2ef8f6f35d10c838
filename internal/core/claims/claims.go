// Package claims has the ways to claim an event that only optional features need: under the lease of a stored message,
// unless an ordering key is occupied, and under a former identity. Each is a [process.Claimer]. A plain message uses
// [process.Insert] instead.
//
// On MySQL, no handler may run in a transaction that has read the table of steps, in which inbox.Once saves its
// results. WithFormer.followFormer gives the reasons.
package claims

import (
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
)

// For returns the claimer for an attempt that has the given claim.
func For(a *attempt.Attempt, claim attempt.Claim) process.Claimer {
	var current process.Claimer = process.Insert{}

	switch {
	case claim.IsLeased(): // storing the message has claimed its former identity
		return Leased{Token: claim.Token, Ordered: claim.Ordered}
	case claim.UnlessOccupied != 0:
		current = &UnlessOccupied{Key: claim.UnlessOccupied, attempt: a}
	case claim.ForeignLease != nil:
		current = foreignLease{token: *claim.ForeignLease}
	}

	if a.Event.Former != nil {
		return WithFormer{Current: current}
	}

	return current
}
