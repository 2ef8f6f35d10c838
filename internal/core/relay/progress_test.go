package relay

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Watermill's Timeout middleware ends a message's context before the router publishes the returned messages.
func TestDuplicateWaitsForTheRouterAfterTheFirstContextHasEnded(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		answer func(r *Relay, p *progress, first *message.Message)
		left   int
	}{
		"ack":  {func(_ *Relay, _ *progress, first *message.Message) { first.Ack() }, 0},
		"nack": {func(_ *Relay, _ *progress, first *message.Message) { first.Nack() }, 1},
		"the publisher's result for a copied message": {func(r *Relay, p *progress, _ *message.Message) {
			r.update(p, func() { p.noteResult(publish.Result{}) })
		}, 0},
		"no answer": {func(*Relay, *progress, *message.Message) {}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := &Relay{DB: &store.DB{Timing: timing.Durations{Forget: time.Hour, Publish: time.Second}}}
				outputs := wire.Outputs{Stamp: 1, Returned: publications(nil)[0].Messages}

				ended, cancel := context.WithCancel(t.Context())
				cancel()

				first := message.NewMessageWithContext(ended, "e1", nil)
				p, _, _ := r.takeTurn(t.Context(), Delivery{Outputs: outputs, Message: first})
				p.handover = newHandover(first, nil)
				r.endTurn(p)

				left := make(chan wire.Outputs, 1)

				go func() {
					_, o, _ := r.takeTurn(t.Context(), Delivery{Outputs: outputs, Message: message.NewMessage("e1", nil)})
					left <- o
				}()

				synctest.Wait()
				c.answer(r, p, first)

				if got := len((<-left).Returned); got != c.left {
					t.Errorf("the duplicate has %d messages to return, want %d", got, c.left)
				}
			})
		})
	}
}
