package attempt

import "context"

// KeepValues returns ctx with the values that a handler has put into handlerCtx, for the middlewares and the subscriber in front
// of the handler. The position, the deadline and the cancellation remain those of ctx.
func KeepValues(ctx, handlerCtx context.Context) context.Context {
	_, derived := handlerCtx.Value(contextKey{}).(*Position)

	return keptValues{Context: ctx, values: handlerCtx, derived: derived}
}

type keptValues struct {
	context.Context
	values  context.Context
	derived bool // values has those of Context. Asking both would double the cost of a lookup with each retry
}

func (k keptValues) Value(key any) any {
	if key == (contextKey{}) {
		return k.Context.Value(key)
	}

	value := k.values.Value(key)

	// Package context finds the cause of a cancellation as a value, which WithoutCancel hides.
	_, isContext := value.(context.Context)
	if isContext && context.WithoutCancel(k.values).Value(key) == nil || value == nil && !k.derived {
		return k.Context.Value(key)
	}

	return value
}
