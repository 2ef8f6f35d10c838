package attempt

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
)

// A handler can run under two inboxes at once, for example if it is added with AddHandler of one inbox, and inbox.Pick
// chooses another. Each inbox has its own attempt and its own transaction. The outer attempts are the hosts of the
// inner attempt. Two things would lose work there, and this file detects both:
//
//   - The handler writes to a host's transaction, which can still fail after the inner transaction has committed.
//     Package enlist notes such a write in the [Nesting], and the call fails with [ErrOuterWrite].
//   - The inner inbox skips the handler because it has the event in its queue, and a host records the event as
//     processed. DeferHosts tells the hosts to record nothing.

// Nesting is a call of a handler inside the transactions that other attempts have open for the same message.
type Nesting struct {
	hosts []*Attempt // those other attempts
	wrote atomic.Bool
}

// ErrOuterWrite is returned for a handler that runs in two inboxes and writes to the transaction of the outer inbox.
// The inner transaction commits first. If the outer transaction then failed, the next attempt would skip the handler as
// a duplicate.
var ErrOuterWrite = errors.New("the handler wrote to the transaction of another inbox around it, " +
	"where a failure would lose the write: use one inbox per handler; for retries with Pick, " +
	"use ib.Subscriber instead of AddHandler")

// BeginNesting is called before the attempt's handler gets msg. It returns nil unless ctx comes from another inbox's
// handler call for the same message.
func (a *Attempt) BeginNesting(ctx context.Context, msg *message.Message) (n *Nesting) {
	a.forEachHost(ctx, msg, func(host *Attempt) {
		if n == nil {
			n = new(Nesting)
		}

		if host.nesting.CompareAndSwap(nil, n) { // fails if an enclosing nested call already watches this host
			n.hosts = append(n.hosts, host)
		}
	})

	return n
}

// Nesting returns the call that is running inside the attempt's transaction, or nil.
func (a *Attempt) Nesting() *Nesting { return a.nesting.Load() }

// NoteOuterWrite records a write to one of the outer transactions.
func (n *Nesting) NoteOuterWrite() { n.wrote.Store(true) }

// HasOuterWrite reports whether the call must fail with [ErrOuterWrite].
func (n *Nesting) HasOuterWrite() bool { return n.wrote.Load() }

// End is called when the handler has returned.
func (n *Nesting) End() {
	for _, host := range n.hosts {
		host.nesting.Store(nil)
	}
}

// DeferHosts tells the hosts of this attempt (see forEachHost) that their handler has not run, because this attempt's
// inbox has the event in its queue.
func (a *Attempt) DeferHosts(ctx context.Context, msg *message.Message) {
	a.forEachHost(ctx, msg, func(host *Attempt) { host.deferred.Store(true) })
}

// IsDeferred reports whether an inbox inside the current handler call has left the event to its queue. This attempt
// must then leave no record, which would turn the later attempt of that queue into a duplicate.
func (a *Attempt) IsDeferred() bool { return a.deferred.Load() }

// forEachHost calls fn for the hosts of a: the other attempts in whose handler call for msg the context was made.
func (a *Attempt) forEachHost(ctx context.Context, msg *message.Message, fn func(host *Attempt)) {
	From(ctx).Enclosing(func(p *Position) bool {
		if p.Call != nil && p.Attempt != a && isSameMessage(p.Message, msg) {
			fn(p.Attempt)
		}

		return false
	})
}

func isSameMessage(a, b *message.Message) bool { return a == b || (a.UUID != "" && a.UUID == b.UUID) }
