package relay

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/store"
)

func TestWhichReservationsADuplicateRespects(t *testing.T) {
	t.Parallel()

	const own, other = 1, 2

	for name, c := range map[string]struct {
		holder     uint64
		left       time.Duration
		isReserved bool
	}{
		"a new reservation":           {other, 5 * time.Second, true},
		"an expired reservation":      {other, 0, false},
		"of this process":             {own, 5 * time.Second, false},
		"from a clock that is ahead":  {other, 9 * time.Second, true},
		"from a clock that is wrong":  {other, time.Hour, false},
		"from a clock that is behind": {other, -time.Hour, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := &Relay{DB: &store.DB{Timing: timing.Default()}, Holder: own}
			reservation := wire.Reservation{Holder: c.holder, Until: time.Now().Add(c.left).UnixMilli()}

			if got := r.IsReserved(wire.Outputs{Reservation: reservation}); got != c.isReserved {
				t.Errorf("%s: is reserved: %t", name, got)
			}
		})
	}
}

// The redelivery of a cancelled delivery can take the turn first.
func TestACancelledDeliveryThatHasCommittedAwaitsItsTurn(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		r := &Relay{DB: &store.DB{Timing: timing.Durations{Forget: time.Hour, Publish: time.Second}}}
		outputs := wire.Outputs{Stamp: 1, Kept: publications(nil)}
		p, _, _ := r.takeTurn(t.Context(), Delivery{Outputs: outputs, Message: message.NewMessage("e1", nil)})

		cancelled, cancel := context.WithCancel(t.Context())
		cancel()

		left := make(chan wire.Outputs)

		go func() {
			_, o, _ := r.takeTurn(cancelled, Delivery{Outputs: outputs, Message: message.NewMessage("e1", nil), HandlerContext: cancelled})
			left <- o
		}()

		synctest.Wait()
		r.withLock(func() { p.noteKept(nil) })
		r.endTurn(p)

		if o := <-left; !o.IsEmpty() {
			t.Errorf("the delivery publishes %d calls again", len(o.Kept))
		}
	})
}

func TestSavesAreMoreFrequentOnlyAfterADuplicate(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		r := &Relay{DB: &store.DB{Timing: timing.Default()}}
		outputs := wire.Outputs{Stamp: 1, Kept: publications(nil)}
		r.Reserve(t.Context(), &outputs, Nobody)

		requirePause := func(when string, want time.Duration) {
			if got := r.savePause(); got != want {
				t.Errorf("the pause %s is %s, want %s", when, got, want)
			}
		}

		r.AwaitReservation(t.Context(), Delivery{Outputs: outputs, HandlerContext: t.Context()}, nil)
		requirePause("after a new event", 250*time.Millisecond)

		r.AwaitReservation(t.Context(), Delivery{Outputs: outputs}, nil)
		requirePause("after a duplicate", 50*time.Millisecond)

		<-time.After(hasteMemory)
		requirePause("later", 250*time.Millisecond)
	})
}
