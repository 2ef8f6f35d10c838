package worker

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

type contextKey struct{}

// InheritedDelivery returns the delivery whose context this is, or is derived from, or nil.
func InheritedDelivery(ctx context.Context) *Delivery {
	d, _ := ctx.Value(contextKey{}).(*Delivery)

	return d
}

// FromContext returns the delivery that a handler's context belongs to, or nil.
func FromContext(ctx context.Context) *Delivery {
	d := InheritedDelivery(ctx)
	if d != nil && d.isForeign(ctx) {
		return nil
	}

	return d
}

// isForeign reports whether the context belongs to another message. In-memory Pub/Subs may pass the context of a published
// message on to its subscriber. The router there has set another topic and another handler.
func (d *Delivery) isForeign(ctx context.Context) bool {
	topic, handler := message.SubscribeTopicFromCtx(ctx), message.HandlerNameFromCtx(ctx)

	return topic != "" && topic != d.sub.topic && handler != d.sub.consumer
}

// WithoutDelivery returns a context that belongs to no delivery.
func WithoutDelivery(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, (*Delivery)(nil))
}

// HasMessage reports whether this is the delivery of a message, and of this inbox. The message may be a copy made by a
// middleware outside.
func (d *Delivery) HasMessage(msg *message.Message, db *store.DB) bool {
	return d.sub.host.DB.Same(db) && (msg == d.msg || !d.isForeign(msg.Context()) && d.isCopy(msg))
}

// isCopy reports whether msg is a copy of the message and not a part of it: a middleware may turn one message into
// several events, by copying it and giving each copy an id. It compares ids as they are found here, because the stored
// event may have got its id from the context of the broker's subscriber.
func (d *Delivery) isCopy(msg *message.Message) bool {
	if msg.UUID != d.msg.UUID {
		return false
	}

	whole, _ := d.sub.host.Identify(d.msg, d.sub.consumer)
	copied, _ := d.sub.host.Identify(msg, d.sub.consumer)

	return copied.ID == "" || copied.ID == whole.ID
}

// HasEvent reports whether the delivery is for this event, even if the message has been replaced.
func (d *Delivery) HasEvent(key identity.Key) bool { return d.event.Key == key }
