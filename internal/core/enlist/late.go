package enlist

import (
	"context"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/pool/bypass"
	"github.com/watermill-inbox/inbox/internal/pool/join"
	"github.com/watermill-inbox/inbox/internal/pool/session"
)

// A statement that comes after its handler runs on the pool if the event is committed, and if the statement's context
// outlives the handler's context. Any other late statement is refused.

// routeAfterHandler routes a statement whose member has given its transaction back. It may wait for the commit.
func (r *Statements) routeAfterHandler(
	ctx context.Context, p *attempt.Position, member *process.Member,
) (join.Route, error) {
	isInTransaction := bypass.Find(r.Pool) != nil // the commit may be waiting for this goroutine

	switch {
	case isInTransaction, member.EndsWith(ctx):
		return r.refuseLate(p.Attempt, member.HasSucceeded())
	case !member.AwaitCommit(ctx):
		return r.refuseLate(p.Attempt, ctx.Err() != nil && member.HasSucceeded())
	case p.Call == nil: // the context comes from a subscriber of the inbox
		return r.routeIfOutliving(ctx, p.Attempt, true)
	case member.IsOutlivedBy(ctx):
		return join.Route{Detached: true}, nil
	default:
		return r.refuseLate(p.Attempt, true)
	}
}

// routeAfterDelivery routes a statement whose message comes from a subscriber of the inbox, and needs no more work.
func (r *Statements) routeAfterDelivery(ctx context.Context, a *attempt.Attempt) (join.Route, error) {
	state := a.State()
	succeeded := state.Call.Completed || (state.Acked && !state.Call.Failed)

	return r.routeIfOutliving(ctx, a, succeeded)
}

func (r *Statements) routeIfOutliving(ctx context.Context, a *attempt.Attempt, succeeded bool) (join.Route, error) {
	if succeeded && a.Watchdog.Err() == nil && outlivesDelivery(ctx, a) {
		return join.Route{Detached: true}, nil
	}

	return r.refuseLate(a, succeeded)
}

// outlivesDelivery reports whether ctx lasts beyond the context of a dispatched message, which ends with the ack. The
// wait for the ack is short, because the caller may be the handler itself, after its InTx.
func outlivesDelivery(ctx context.Context, a *attempt.Attempt) bool {
	delivery := a.Source.Context()

	switch ctx.Done() {
	case nil:
		return true
	case delivery.Done():
		return false
	}

	select {
	case <-delivery.Done():
		_ = context.Cause(delivery) // waits until the cancellation has reached the derived contexts

		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	case <-time.After(a.DB.Timing.Turn):
		return false
	}
}

// refuseLate refuses a late statement. A goroutine often drops that error, so the route also warns of a write, unless
// the handler has failed or timed out: another attempt follows then. A read may only be waiting for the end of its
// context, so it is no sign of missing work.
func (r *Statements) refuseLate(a *attempt.Attempt, succeeded bool) (join.Route, error) {
	if !succeeded || a.Watchdog.Err() != nil || r.Advice.HasWarned(advice.LateStatement, a.Event.Consumer) {
		return join.Route{}, session.ErrEnded
	}

	// The statement may come from the user's logger, which then holds its lock.
	warn := func() { go r.Advice.WarnAt(advice.LateStatement, a.Event.Event, nil) }

	return join.Route{OnWrite: warn}, session.ErrEnded
}
