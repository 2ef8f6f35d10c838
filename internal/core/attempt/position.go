package attempt

import (
	"context"
	"iter"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Position is the place of a context in an attempt: in front of the handler, inside a call of the handler, or detached from
// the transaction. A position never changes.
type Position struct {
	Attempt  *Attempt // nil if the context belongs to no attempt
	Detached bool     // by inbox.WithoutTx
	InOnce   bool     // inside a function of inbox.Once

	call  Tx               // of the handler's call that got the context; nil in front of the handler
	given *message.Message // to that call
	route route
	left  bool      // see Leave
	outer *Position // of the context from which the attempt's or the call's context was derived
}

// route is the topic and the handler of a router, as the router puts them into a message's context.
type route struct{ topic, handler string }

func routeOf(ctx context.Context) route {
	return route{topic: message.SubscribeTopicFromCtx(ctx), handler: message.HandlerNameFromCtx(ctx)}
}

type contextKey struct{}

// nowhere is the position of a context that the inbox has never seen.
var nowhere = &Position{}

// From returns the position of a context. It never returns nil.
//
// An in-memory Pub/Sub may pass the context of a published message on to another handler. Such a context belongs to no attempt,
// and only [Position.Origins] leads to the publisher's attempt.
func From(ctx context.Context) *Position {
	p, ok := ctx.Value(contextKey{}).(*Position)

	switch {
	case !ok:
		return nowhere
	case p.Attempt == nil || p.isOn(routeOf(ctx)):
		return p
	default:
		return &Position{Detached: p.Detached, outer: p}
	}
}

func (p *Position) isOn(r route) bool {
	if p.call != nil {
		return r == p.route
	}

	// A subscriber dispatches before the router has set its names, and the handler need not be named after the consumer.
	return r.topic == "" || r.topic == p.route.topic || r.handler == p.route.handler
}

// IsPosition reports whether a context's value is the value that [From] looks for.
func IsPosition(value any) bool {
	_, ok := value.(*Position)

	return ok
}

func (p Position) into(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, &p)
}

// DispatchContext returns the context with which a subscriber dispatches the attempt's message.
func (a *Attempt) DispatchContext(ctx context.Context, topic, consumer string) context.Context {
	p := Position{Attempt: a, route: route{topic: topic, handler: consumer}, outer: nowhere}
	if origin := From(ctx); origin != nowhere {
		p.outer = &Position{outer: origin} // the publisher's attempt, which this attempt must not join
	}

	return p.into(ctx)
}

// CallContext returns the context for a call of the handler with msg in tx. The context stays bound to tx, so a goroutine
// that outlives the call cannot write in a later transaction of the attempt.
func (a *Attempt) CallContext(ctx context.Context, tx Tx, msg *message.Message) context.Context {
	return Position{Attempt: a, call: tx, given: msg, route: routeOf(ctx), outer: From(ctx)}.into(ctx)
}

// WithStandIn returns the context for a copy that the running handler gets in place of its message.
func WithStandIn(ctx context.Context, standIn *message.Message) context.Context {
	p := *From(ctx)
	p.given = standIn

	return p.into(ctx)
}

// Detach returns a context that has the same attempt but no transaction.
func Detach(ctx context.Context) context.Context {
	p := *From(ctx)
	p.Detached = true

	return p.into(ctx)
}

// EnterOnce returns the context for a function of inbox.Once.
func EnterOnce(ctx context.Context) context.Context {
	p := *From(ctx)
	p.InOnce = true

	return p.into(ctx)
}

// Leave returns the context for a message that the attempt publishes. The context still names the event, but no receiver can
// join or decide the attempt through it.
func Leave(ctx context.Context) context.Context {
	p := *From(ctx)
	p.Detached, p.left = true, true

	return p.into(ctx)
}

// Tx returns the transaction that code at this position uses, even if it has ended, or nil.
func (p *Position) Tx() Tx {
	switch {
	case p.Attempt == nil || p.Detached:
		return nil
	case p.call != nil:
		return p.call
	default:
		return p.Attempt.Tx()
	}
}

// IsInCall reports whether the context was given to a handler by the middleware, or is derived from such a context.
func (p *Position) IsInCall() bool { return p.call != nil }

// Outward iterates over p and the positions around it: the front of its own attempt, and the attempts of nested middlewares.
func (p *Position) Outward() iter.Seq[*Position] {
	return func(yield func(*Position) bool) {
		for q := p; q != nil && q.Attempt != nil && !q.left && yield(q); {
			q = q.outer
		}
	}
}

// Nearest returns the first position of [Position.Outward] for which match is true, or nil. The search ends at a position that
// inbox.WithoutTx has detached, and detached is then true.
func (p *Position) Nearest(match func(*Position) bool) (found *Position, detached bool) {
	for q := range p.Outward() {
		if q.Detached {
			return nil, true
		}

		if match(q) {
			return q, false
		}
	}

	return nil, p.Detached
}

// Origins is [Position.Outward], continued through the attempts that have published the message in memory.
func (p *Position) Origins() iter.Seq[*Position] {
	return func(yield func(*Position) bool) {
		for q := p; q != nil && !q.left; q = q.outer {
			if q.Attempt != nil && !yield(q) {
				return
			}
		}
	}
}

// Dispatched returns the attempt that an inbox subscriber has dispatched, if the position is in or below such an attempt.
func (p *Position) Dispatched() (*Attempt, bool) { return firstDispatched(p.Outward()) }

// DispatchedOrigin is [Position.Dispatched] among the origins.
func (p *Position) DispatchedOrigin() (*Attempt, bool) { return firstDispatched(p.Origins()) }

func firstDispatched(positions iter.Seq[*Position]) (*Attempt, bool) {
	for p := range positions {
		if p.Attempt.IsDispatched() {
			return p.Attempt, true
		}
	}

	return nil, false
}

// IsNested reports whether the context comes from a handler's call, in any inbox.
func (p *Position) IsNested() bool {
	for origin := range p.Origins() {
		if origin.call != nil {
			return true
		}
	}

	return false
}

// ComesFrom reports whether the context is derived from the context of a call in tx.
func (p *Position) ComesFrom(tx Tx) bool {
	for origin := range p.Origins() {
		if origin.call == tx {
			return true
		}
	}

	return false
}

// HasRunningOrigin reports whether the context comes from a handler that is still running, in any inbox.
func (p *Position) HasRunningOrigin() bool {
	for origin := range p.Origins() {
		if origin.call != nil && origin.call.Open() {
			return true
		}
	}

	return false
}

// RunningCall returns the position of the nearest handler that is running in a transaction of db, if there is such a handler.
func (p *Position) RunningCall(db *store.DB) (*Position, bool) {
	for origin := range p.Origins() {
		if origin.call != nil && origin.call.Open() && origin.Attempt.DB.Same(db) {
			return origin, true
		}
	}

	return nil, false
}

// WasGiven reports whether the call at this position has got msg.
func (p *Position) WasGiven(msg *message.Message) bool { return p.given == msg }

// PrecedesWrappedHandler reports whether the message is on its way to a handler that opens its own transaction in db.
func (p *Position) PrecedesWrappedHandler(db *store.DB) bool {
	for q := range p.Outward() {
		if q.Attempt.DB.Same(db) {
			return q.call == nil && !q.Detached && q.Attempt.State().Wrapped && q.Attempt.Tx() == nil
		}
	}

	return false
}
