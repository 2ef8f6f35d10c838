package ordering_test

import (
	"context"
	"testing"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

// inHandler is the context of a message: it has the router's values, and those of the context of Subscribe.
type inHandler struct {
	context.Context

	subscribing context.Context
}

func (c inHandler) Value(key any) any {
	if value := c.Context.Value(key); value != nil {
		return value
	}

	return c.subscribing.Value(key)
}

func TestAHandlersOwnSubscriptionDoesNotInheritConcurrency(t *testing.T) {
	t.Parallel()

	subscribing, _ := ordering.WithConcurrency(t.Context(), true)
	if !ordering.ConcurrencyOf(subscribing).IsAllowed() {
		t.Error("the subscriber does not see the inbox's option")
	}

	routers, err := msgstate.Context("billing", "orders")
	if err != nil {
		t.Fatal(err)
	}

	if ordering.ConcurrencyOf(inHandler{routers, subscribing}).IsAllowed() {
		t.Error("a subscription with a message's context is concurrent")
	}
}
