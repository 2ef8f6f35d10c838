package relay

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/routed"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Without that progress, Inbox.Run would later resend the messages that the redelivery has published.
func TestACancelledDeliveryKeepsTheProgressOfItsRedelivery(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		r := &Relay{DB: new(store.DB), Publishers: publish.New(publish.Host{}), HasStopped: func() bool { return false }}
		r.DB.Timing.Publish = time.Hour
		r.DB.Timing.Forget = time.Hour

		if _, err := r.Publishers.Add("events", named(routed.GoChannelName)); err != nil {
			t.Fatal(err)
		}

		d := Delivery{Message: message.NewMessage("e1", nil), Outputs: wire.Outputs{Stamp: 1, Kept: publications(nil)}}
		redelivery, _, _ := r.takeTurn(t.Context(), d)

		go func() {
			synctest.Wait()
			r.endTurn(redelivery)
		}()

		cancelled, cancel := context.WithCancel(t.Context())
		cancel()

		if _, err := r.PublishExceptToGoChannels(cancelled, d, func() {}); err != nil {
			t.Fatal(err)
		}

		if r.events[d.Event.Key] != redelivery {
			t.Error("the cancelled delivery has replaced the progress")
		}
	})
}
