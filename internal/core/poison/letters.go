package poison

import (
	"context"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
)

// This file tells package process what it needs to know for the letter of a refused event.

// PresetRedelivers says whether a preset keeps the message with this context after a nack. It is Unknown for the
// message of any other subscriber.
func PresetRedelivers(ctx context.Context) msgstate.Return {
	d := deliveryOf(ctx)
	for d != nil && d.isFiltered {
		d = deliveryOf(d.Context)
	}

	switch {
	case d == nil:
		return msgstate.Unknown
	case d.NackDrops && !d.IsRefused():
		return msgstate.No
	default:
		return msgstate.Yes
	}
}

// AsDelivered returns a copy of msg as the plugin, or else [FailuresOnly], has seen it before the handler's middlewares.
// Without both, it is a copy of msg itself.
func AsDelivered(msg *message.Message) *message.Message {
	ctx := msg.Context()
	snapshot := msgstate.SnapshotOf(msg)

	if d := deliveryOf(ctx); d != nil && d.delivered.IsOf(ctx) {
		snapshot = d.delivered
	}

	if received := msgstate.ReceivedSnapshot(ctx); received.IsOf(ctx) {
		snapshot = *received
	}

	delivered := message.NewMessage("", nil)
	snapshot.Restore(delivered)

	return delivered
}

// UnlessPoisoned calls keep when the poison queue of [FailuresOnly] has not taken the message with this context.
// Without such a queue, it calls keep at once.
func UnlessPoisoned(ctx context.Context, keep func()) {
	d := deliveryOf(ctx)

	isPostponed := d != nil && d.delivered.IsOf(ctx) && d.letters.add(keep)
	if !isPostponed {
		keep()
	}
}

// pendingLetters wait for the decision of a poison queue. A message that a middleware splits can have several.
type pendingLetters struct {
	mu     sync.Mutex
	isOpen bool // a poison queue has yet to decide
	keeps  []func()
}

func (l *pendingLetters) add(keep func()) (ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.isOpen {
		l.keeps = append(l.keeps, keep)
	}

	return l.isOpen
}

// take ends the wait, and returns the functions that store the letters.
func (l *pendingLetters) take() (keeps []func()) {
	l.mu.Lock()
	defer l.mu.Unlock()

	keeps, l.keeps, l.isOpen = l.keeps, nil, false

	return keeps
}
