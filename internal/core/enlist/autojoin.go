package enlist

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/pool/bypass"
	"github.com/watermill-inbox/inbox/internal/store"
)

// AutoJoin implements inbox.WithAutoJoin for the statements and the messages of one inbox. It is nil without that
// option, and safe for concurrent use.
type AutoJoin struct {
	Logger watermill.LoggerAdapter

	sites     sync.Map // the call sites that are logged
	paths     sync.Map // the values of bypass.Caller.Path that lead to these sites; finding a site is slow
	pathCount atomic.Int32
}

// maxPaths bounds the memory for a recursive handler, which has ever new paths.
const maxPaths = 10_000

// positionOf returns the position from which a statement or a message with this context is routed. owns recognises the
// inbox that routes it. The first matching row counts:
//
//	the call                                             its position
//	has the context of an attempt, or of WithoutTx       is that of its context
//	is not on the goroutine of a running handler         is that of its context
//	comes from a handler that is not under this inbox    is that of its context
//	comes from the inbox itself, see bypass.SetApart     is detached, as with WithoutTx
//	is any other                                         is that of the handler's context
func (a *AutoJoin) positionOf(ctx context.Context, owns func(*store.DB) bool) *attempt.Position {
	own := attempt.From(ctx)
	if a == nil || own.Attempt != nil || own.Detached {
		return own
	}

	caller := bypass.FindCaller()

	// Another inbox without the option can have the same pool and tables.
	mayJoin := func(p *attempt.Position) bool { return owns(p.Attempt.DB) && process.AutoJoinsAt(p) }

	ofHandler := process.PositionOf(caller)
	if ofHandler.Enclosing(mayJoin) == nil {
		return own
	}

	if caller.IsApart() {
		return attempt.From(attempt.Detach(ctx))
	}

	a.logOnce(caller)

	return ofHandler
}

// logOnce logs a call site when it first joins.
func (a *AutoJoin) logOnce(caller bypass.Caller) {
	if _, isKnown := a.paths.Load(caller.Path); isKnown {
		return
	}

	if a.pathCount.Load() < maxPaths {
		a.pathCount.Add(1)
		a.paths.Store(caller.Path, true)
	}

	site := bypass.CallSite()
	if _, isLogged := a.sites.LoadOrStore(site, true); !isLogged {
		fields := caller.Event.Identity().LogFields().Add(watermill.LogFields{"call_site": site})
		a.Logger.Info("Inbox joined a call without the handler's context to the handler's transaction", fields)
	}
}
