package attempt

import (
	"errors"
	"iter"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
)

// ErrOuterWrite is returned for a handler that runs in two inboxes and writes to the transaction of the outer inbox. The inner
// transaction commits first. If the outer transaction then failed, the next attempt would skip the handler as a duplicate.
var ErrOuterWrite = errors.New("the handler wrote to the transaction of another inbox around it, where a failure would lose the write: " +
	"use one inbox per handler; for retries with Pick, use Inbox.Subscriber instead of AddHandler")

// Nesting is a call of a handler inside the transactions that other attempts have open for the same message.
type Nesting struct {
	hosts []*Attempt
	wrote atomic.Bool
}

// BeginNesting is called before attempt a calls its handler with msg, from position p. It returns nil if the call is not nested.
func (p *Position) BeginNesting(a *Attempt, msg *message.Message) (n *Nesting) {
	for host := range p.hosts(a, msg) {
		if n == nil {
			n = new(Nesting)
		}

		if host.nesting.CompareAndSwap(nil, n) { // otherwise a call in between watches that transaction
			n.hosts = append(n.hosts, host)
		}
	}

	return n
}

// DeferHosts tells the attempts around a that their handler has not run, because a's inbox has the event in its queue.
func (p *Position) DeferHosts(a *Attempt, msg *message.Message) {
	for host := range p.hosts(a, msg) {
		host.noteDeferred()
	}
}

// hosts iterates over the attempts besides a whose handlers have got msg and lead to p.
func (p *Position) hosts(a *Attempt, msg *message.Message) iter.Seq[*Attempt] {
	return func(yield func(*Attempt) bool) {
		for outer := range p.Outward() {
			if outer.call != nil && outer.Attempt != a && isSameMessage(outer.given, msg) && !yield(outer.Attempt) {
				return
			}
		}
	}
}

func isSameMessage(a, b *message.Message) bool { return a == b || a.UUID != "" && a.UUID == b.UUID }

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
