// Package ordering lets several messages of one ordering key be in flight together while their effects happen in order.
// A subscriber of brokers/ gives each message a [Ticket], and dispatches the next message as soon as the inbox has this
// message ([Ticket.DispatchNext]). The inbox then follows the outcome of the predecessor:
//
//	the predecessor    this message
//	is in the inbox    waits, or is handled after it in the same transaction
//	has succeeded      is handled
//	has failed         is nacked without being handled
//
// After a nack, the subscriber dispatches no more messages of that key until all dispatched messages are acked or
// nacked. It then starts again with the first remaining message. Messages that were nacked only because of a
// predecessor are dispatched again from memory, without a pause.
//
// A message only waits for predecessors that are already in the inbox. A predecessor therefore never needs a resource
// that the waiting message holds, such as a slot in an outer middleware that limits concurrency.
package ordering

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Ticket is the position of a dispatched message among the messages of its ordering key.
type Ticket struct {
	predecessor, own *Outcome

	key          string
	msg          *message.Message
	dispatchNext func()
	keepsNext    atomic.Bool // set by KeepNext
	refused      atomic.Bool // set by NackAfterPredecessor
}

// Outcome records whether a message has succeeded or failed.
type Outcome struct {
	once   sync.Once
	done   chan struct{}
	failed bool // valid once done is closed
}

// The arguments of Outcome.record.
const (
	success = false
	failure = true
)

func newOutcome() *Outcome { return &Outcome{done: make(chan struct{})} }

func (o *Outcome) record(failed bool) {
	o.once.Do(func() {
		o.failed = failed
		close(o.done)
	})
}

// Unordered is the ticket of every message without an ordering key. It never waits, and nothing waits for it.
var Unordered = func() *Ticket {
	succeeded := newOutcome()
	succeeded.record(success)

	return &Ticket{predecessor: succeeded, own: succeeded, dispatchNext: func() {}}
}()

// Start returns the ticket that precedes the first message of a key.
func Start(key string) *Ticket { return &Ticket{key: key, own: Unordered.own} }

// Next returns the ticket for the following message. A key's first message gets Start(key).Next().
func (t *Ticket) Next() *Ticket { return &Ticket{key: t.key, predecessor: t.own, own: newOutcome()} }

// Key returns the message's ordering key, or "".
func (t *Ticket) Key() string { return t.key }

type contextKey struct{}

// NewContext assigns the ticket to a message, and returns the message's context. dispatchNext is called when the
// following message may be dispatched.
func (t *Ticket) NewContext(ctx context.Context, msg *message.Message, dispatchNext func()) context.Context {
	t.msg = msg
	t.dispatchNext = dispatchNext

	return context.WithValue(ctx, contextKey{}, t)
}

// FromContext returns the ticket in a message's context, or [Unordered].
func FromContext(ctx context.Context) *Ticket {
	if t, ok := ctx.Value(contextKey{}).(*Ticket); ok {
		return t
	}

	return Unordered
}

// BelongsTo reports whether the ticket was assigned to msg itself, and not to a message from which a middleware made
// msg.
func (t *Ticket) BelongsTo(msg *message.Message) bool { return t.msg == msg }

// DispatchNext lets the subscriber dispatch the following message. The caller must call RecordOutcome later.
func (t *Ticket) DispatchNext() {
	if !t.keepsNext.Load() {
		t.dispatchNext()
	}
}

// KeepNext disables DispatchNext, so that the following message waits for this message's ack.
func (t *Ticket) KeepNext() { t.keepsNext.Store(true) }

// Outcome returns the outcome of this message.
func (t *Ticket) Outcome() *Outcome { return t.own }

// Predecessor returns the outcome of the previous message.
func (t *Ticket) Predecessor() *Outcome { return t.predecessor }

// PredecessorDone is closed once the previous message has succeeded or failed.
func (t *Ticket) PredecessorDone() <-chan struct{} { return t.predecessor.done }

// MustWait reports whether the previous message is unfinished.
func (t *Ticket) MustWait() bool {
	select {
	case <-t.predecessor.done:
		return false
	default:
		return true
	}
}

// PredecessorFailed reports whether an earlier message has failed.
func (t *Ticket) PredecessorFailed() bool { return !t.MustWait() && t.predecessor.failed }

// AwaitPredecessor waits until the previous message has succeeded or failed.
func (t *Ticket) AwaitPredecessor() {
	if t.MustWait() { // a blocking receive takes the channel's lock, and all unordered messages share one channel
		<-t.predecessor.done
	}
}

// AwaitTurn waits for the previous message. If that has failed, AwaitTurn nacks this message and returns false.
func (t *Ticket) AwaitTurn() bool {
	t.AwaitPredecessor()
	if t.predecessor.failed {
		t.NackAfterPredecessor()
	}

	return !t.predecessor.failed
}

// RecordOutcome records whether the message has failed. Record a success only after the predecessor is done. Only the
// first call counts: Retry may call a handler again, but the following messages have been nacked by then.
func (t *Ticket) RecordOutcome(err error) { t.own.record(err != nil || t.PredecessorFailed()) }

// NackAfterPredecessor nacks a message because an earlier message has failed. The caller returns no error to outer
// middlewares: nothing is wrong with this message, and Retry would repeat it, or a PoisonQueue take it.
func (t *Ticket) NackAfterPredecessor() {
	t.own.record(failure)
	t.refused.Store(true)
	t.msg.Nack()
}

// WasRefused reports whether NackAfterPredecessor has nacked the message.
func (t *Ticket) WasRefused() bool { return t.refused.Load() }

// ErrTakenBack is in the cause of a message's context when a subscriber of brokers/ has taken the message back, for
// example after a rebalance. The broker delivers it again, in order.
var ErrTakenBack = errors.New("the subscriber has taken the message back")
