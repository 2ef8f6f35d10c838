package attempt

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// KeepValues returns ctx with the values that a handler has put into handlerCtx, for the middlewares and the subscriber
// in front of the handler. The position, the deadline and the cancellation remain those of ctx.
func KeepValues(ctx, handlerCtx context.Context) context.Context {
	_, derived := handlerCtx.Value(contextKey{}).(*Position)

	return keptValues{Context: ctx, values: handlerCtx, derived: derived}
}

// PassThrough calls h in place of a middleware that has nothing to do for msg. Timeout belongs behind the inbox, and
// leaves its ended context on the message, with which Retry and a poison queue's publisher would fail.
func PassThrough(h message.HandlerFunc, msg *message.Message) ([]*message.Message, error) {
	ctx := msg.Context()

	defer func() { // also after a panic
		if left := msg.Context(); left.Err() != nil && ctx.Err() == nil {
			msg.SetContext(Revive(left, ctx))
		}
	}()

	return h(msg)
}

// Revive returns a context with the values of ended, and with the position, the deadline and the cancellation of live.
func Revive(ended, live context.Context) context.Context {
	return keptValues{Context: live, values: ended, derived: true}
}

// keptValues is the result of KeepValues and Revive. It looks a key up in the handler's context, and falls back on
// Context.
type keptValues struct {
	context.Context
	values context.Context // the handler's context
	// derived is set if values descends from Context. Asking both would then double the cost of a lookup with each
	// retry.
	derived bool
}

func (k keptValues) Value(key any) any {
	if key == (contextKey{}) { // the key of the position
		return k.Context.Value(key)
	}

	value := k.values.Value(key)

	// context.Cause finds the cancellable context through a private key, and must not find the handler's context.
	_, isContext := value.(context.Context)
	isCancellation := isContext && isCancellationKey(key)
	if isCancellation || (value == nil && !k.derived) {
		return k.Context.Value(key)
	}

	return value
}

// isCancellationKey recognises the private key by the fact that WithoutCancel hides its value. It asks no real context,
// because a second lookup there would double the cost with each retry.
func isCancellationKey(key any) bool {
	return context.WithoutCancel(allKeys{context.Background()}).Value(key) == nil
}

// allKeys is a context that has a value for every key.
type allKeys struct{ context.Context }

func (allKeys) Value(any) any { return true }
