package poison

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

// MustReturn reports whether a preset has cancelled the message, and its handling has failed. The message then goes
// back to the broker even if it is acked. The ack of a handler that has succeeded despite the cancellation counts.
func (d *Watched) MustReturn() bool {
	return d.isTakenBack() && (d.failed.Load() || isMarked(d.msg))
}

func (d *Watched) isTakenBack() bool {
	return d.Err() != nil && errors.Is(context.Cause(d), ordering.ErrTakenBack)
}

// isMarked reports whether Watermill's PoisonQueue has taken a message from its current handler. A message from the
// poison topic has the name of another handler.
func isMarked(msg *message.Message) bool {
	handler, marked := msg.Metadata[msgstate.PoisonHandlerKey]

	return marked && handler == message.HandlerNameFromCtx(msg.Context())
}

// CheckPublished returns an error if a poison queue is publishing a message that must return to its broker.
func CheckPublished(messages []*message.Message) error {
	for _, msg := range messages {
		if msg == nil || !isMarked(msg) {
			continue
		}

		// Another message may have inherited the context, for example through a GoChannel.
		for d := deliveryOf(msg.Context()); d != nil; d = deliveryOf(d.Context) {
			if d.msg == msg && d.isTakenBack() && !d.wasEnded {
				return fmt.Errorf("the message will be delivered again, so it is not poisoned: %w", context.Cause(d))
			}
		}
	}

	return nil
}
