package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/store"
)

func TestLagLeavesOutADelay(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		ev := store.Event{Time: time.Now().Add(-10 * time.Second)}

		for want, metadata := range map[time.Duration]message.Metadata{
			10 * time.Second: {},
			2 * time.Second:  {delay.DelayedForKey: "8s"},
			time.Second:      {delay.DelayedUntilKey: time.Now().Add(-time.Second).Format(time.RFC3339)},
		} {
			d := (&subscription{workers: new(Workers), life: lifetime{messages: t.Context()}}).newDelivery(t.Context(), ev, &message.Message{Metadata: metadata}, attempt.Claim{})
			if got := Lag(d.ctx, ev.Time); got != want {
				t.Errorf("with %v: lag %s, want %s", metadata, got, want)
			}
		}
	})
}

func TestCopyOfLetsAHandlerChangeItsMessageInPlace(t *testing.T) {
	t.Parallel()

	arrived := message.NewMessage("1", []byte("order"))
	arrived.Metadata.Set("tenant", "a")

	handled := copyOf(arrived)
	clear(handled.Payload)
	clear(handled.Metadata)

	if string(arrived.Payload) != "order" || arrived.Metadata["tenant"] != "a" {
		t.Errorf("the broker's message has become %q with %v", arrived.Payload, arrived.Metadata)
	}
}
