package attempt

import (
	"context"
	"testing"
)

type deliveryKey struct{}

// countingContext counts the lookups that reach it. Like poison.Watched, it is its own value.
type countingContext struct {
	context.Context

	lookups *int
}

func (c countingContext) Value(key any) any {
	if key == (deliveryKey{}) {
		*c.lookups++

		return c
	}

	return c.Context.Value(key)
}

// Each try of Retry adds a layer to the message's context.
func TestALookupPassesEachLayerOnce(t *testing.T) {
	t.Parallel()

	for name, keep := range map[string]func(live, ended context.Context) context.Context{
		"KeepValues": KeepValues,
		"Revive":     func(live, ended context.Context) context.Context { return Revive(ended, live) },
	} {
		lookups := 0

		var ctx context.Context = countingContext{t.Context(), &lookups}

		for range 10 {
			ended, cancel := context.WithCancel(ctx)
			cancel()

			ctx = keep(ctx, ended)
		}

		if ctx.Value(deliveryKey{}) == nil || lookups != 1 || context.Cause(ctx) != nil {
			t.Errorf("%s: %d lookups, and the cause %v", name, lookups, context.Cause(ctx))
		}
	}
}
