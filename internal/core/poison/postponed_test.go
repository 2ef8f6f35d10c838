package poison

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

func TestAPresetsMessageReturnsInOrderUnderAnyName(t *testing.T) {
	t.Parallel()

	for cause, want := range map[error]bool{ordering.ErrTakenBack: true, context.Canceled: false} {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(cause)

		if got := ReturnsInOrder(Watch(message.NewMessageWithContext(ctx, "e1", nil))); got != want {
			t.Errorf("%v: returns in order is %t", cause, got)
		}
	}
}
