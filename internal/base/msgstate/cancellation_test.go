package msgstate

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
)

func TestMarkReceivedSavesBothContextsInOneAllocation(t *testing.T) { //nolint:paralleltest // counts allocations
	type tenantKey struct{}

	subscription := t.Context()
	original := context.WithValue(subscription, tenantKey{}, "acme")
	msg := message.NewMessage("", nil)

	allocations := testing.AllocsPerRun(100, func() {
		msg.SetContext(original)
		MarkReceived(subscription, msg)
	})
	if allocations != 1 {
		t.Errorf("%v allocations, want 1", allocations)
	}

	ctx := msg.Context()
	if SubscriptionOf(ctx) != subscription || ctx.Value(OutermostKey{}) != original || ctx.Value(tenantKey{}) != "acme" {
		t.Error("the context lacks its subscription, its original or the original's value")
	}
}

func TestAReceivedContextPrintsLikeItsParent(t *testing.T) {
	t.Parallel()

	msg := message.NewMessage("", nil)
	MarkReceived(t.Context(), msg)

	if got, want := fmt.Sprint(msg.Context()), "context.Background.WithValue(inbox)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
