package poison

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/routed"
	"github.com/watermill-inbox/inbox/internal/core/interrupt"
)

// maxPostponements is how often a committed event may arrive with a context that has ended. It is below
// maxStaleArrivals, so that the event is not poisoned.
const maxPostponements = maxStaleArrivals / 2

// CanNack reports whether a nack of msg is a harmless way to get a redelivery. It is not for a middleware's copy of the
// message, for a GoChannel, or for watermill-http, whose caller gets an error and may never try again.
func CanNack(ctx context.Context, msg *message.Message) bool {
	d := deliveryOf(ctx)
	hasBroker := interrupt.IsPossible(ctx) && message.SubscriberNameFromCtx(ctx) != "http.Subscriber"

	return d != nil && d.msg == msg && hasBroker && !routed.IsAcked(msg)
}

// ReturnsInOrder reports whether a cancelled message is known to keep its place before later messages. Other subscribers,
// such as watermill-nats, get it again only after an ack deadline. It requires [CanNack].
func ReturnsInOrder(ctx context.Context) bool {
	switch message.SubscriberNameFromCtx(ctx) {
	case "amqp.Subscriber", "kafka.Subscriber", "sql.Subscriber":
		return true
	default:
		return deliveryOf(ctx).isTakenBack() // by a preset
	}
}

// Postpone nacks a committed event, whose redelivery is to publish its messages. It requires [CanNack].
func Postpone(ctx context.Context) {
	d := deliveryOf(ctx)
	if d.postponed != nil {
		d.postponed.Add(keyOf(d.msg))
	}

	d.msg.Nack()
}

// revive gives a live context to a postponed message that keeps returning with its ended context, so that it publishes.
func (f *filter) revive(msg *message.Message) {
	key := keyOf(msg)
	if f.postponed.Count(key) == 0 {
		return
	}

	f.postponed.Add(key)

	if f.postponed.Take(key, maxPostponements) {
		msg.SetContext(context.WithoutCancel(msg.Context()))
	}
}
