package msgstate

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
)

// EndsBefore reports whether only code in front of a router's handler can end ctx, and so none of the handler's
// middlewares. The router adds the handler's name to the subscriber's context, so the nearest cancellable ancestor of
// ctx then lacks that name.
//
// It returns false outside a router, and if package context no longer reveals that ancestor.
func EndsBefore(ctx context.Context, handler string) bool {
	cancellable, ok := ctx.Value(cancellableKey).(context.Context)

	return ok && handler != "" && message.HandlerNameFromCtx(cancellable) != handler
}

// cancellableKey is the key with which [context.Cause] finds the nearest cancellable ancestor of a context.
var cancellableKey = KeyOf(func(probe context.Context) string {
	_ = context.Cause(cancelled{probe})

	return ""
})

type cancelled struct{ context.Context }

func (cancelled) Err() error { return context.Canceled }

// OutermostKey is the key of a message's context as it was before later middlewares could add their own cancellation.
// The presets, the plugin and inbox.FailuresOnly provide that value.
type OutermostKey struct{}

type receivedKey struct{}

// MarkReceived saves the message's current context under [OutermostKey]. For [SubscriptionOf], it also saves the context
// with which a router has subscribed.
func MarkReceived(subscription context.Context, msg *message.Message) {
	r := &received{Context: msg.Context(), subscription: subscription, answer: AnswerOf(msg), snapshot: SnapshotOf(msg)}
	msg.SetContext(r)
}

// received has all these values, so that a message needs only one allocation.
type received struct {
	context.Context

	subscription context.Context
	answer       Answer // identifies the message
	snapshot     Snapshot
	id           atomic.Pointer[string] // see DeliveryID
}

func (r *received) Value(key any) any {
	switch key.(type) {
	case OutermostKey:
		return r.Context
	case receivedKey:
		return r
	default:
		return r.Context.Value(key)
	}
}

func (r *received) String() string { return fmt.Sprint(r.Context) + ".WithValue(inbox)" }

// AsReceived returns a message's context as it was when the plugin marked it. ok is false without the plugin.
func AsReceived(ctx context.Context) (original context.Context, ok bool) {
	if r, ok := ctx.Value(receivedKey{}).(*received); ok {
		return r.Context, true
	}

	return nil, false
}

// IsReceived reports whether msg is the very message that the plugin has marked with ctx, and not a middleware's copy or
// a part of it. Only the nack of that message reaches the subscriber.
func IsReceived(ctx context.Context, msg *message.Message) bool {
	r, ok := ctx.Value(receivedKey{}).(*received)

	return ok && r.answer == AnswerOf(msg)
}

// ReceivedSnapshot returns the message with this context as the plugin has seen it, or nil without the plugin.
func ReceivedSnapshot(ctx context.Context) *Snapshot {
	if r, ok := ctx.Value(receivedKey{}).(*received); ok {
		return &r.snapshot
	}

	return nil
}

// DeliveryID returns a new id for a message that its subscriber delivers only once, and otherwise "". All calls for that
// delivery get the same id. A middleware's copy, or another payload, gets none, because it may be one of several parts.
func DeliveryID(msg *message.Message) string {
	ctx := msg.Context()
	if !SubscriberOf(ctx).DeliversOnce || !IsReceived(ctx, msg) {
		return ""
	}

	r := ctx.Value(receivedKey{}).(*received)
	if !bytes.Equal(r.snapshot.payload, msg.Payload) {
		return ""
	}

	r.id.CompareAndSwap(nil, new(uuid.Must(uuid.NewV7()).String()))

	return *r.id.Load()
}

// SubscriptionOf returns the context that ends when a message's handler is stopped. Without the plugin, it returns ctx.
func SubscriptionOf(ctx context.Context) context.Context {
	if r, ok := ctx.Value(receivedKey{}).(*received); ok {
		return r.subscription
	}

	return ctx
}

// IsStopping reports whether a message's context has ended in a shutdown, and not at a deadline or in a rebalance.
// Without the plugin, each end counts as a shutdown.
func IsStopping(ctx context.Context) bool {
	return ctx.Err() != nil && SubscriptionOf(ctx).Err() != nil
}
