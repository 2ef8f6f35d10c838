package relay

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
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
		p, _, _ := r.takeTurn(t.Context(), Occasion{Outputs: outputs, Message: message.NewMessage("e1", nil)})

		cancelled, cancel := context.WithCancel(t.Context())
		cancel()

		left := make(chan wire.Outputs)

		go func() {
			_, o, _ := r.takeTurn(cancelled, Occasion{Outputs: outputs, Message: message.NewMessage("e1", nil), HandlerContext: cancelled})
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

		r.AwaitReservation(t.Context(), Occasion{Outputs: outputs, HandlerContext: t.Context()}, nil)
		requirePause("after a new event", 250*time.Millisecond)

		r.AwaitReservation(t.Context(), Occasion{Outputs: outputs}, nil)
		requirePause("after a duplicate", 50*time.Millisecond)

		<-time.After(hasteMemory)
		r.AwaitReservation(t.Context(), Occasion{Outputs: outputs}, nil) // the reservation has expired
		requirePause("later", 250*time.Millisecond)
	})
}

func TestWhichOutputsAreReserved(t *testing.T) {
	t.Parallel()

	router, contexts := message.NewDefaultRouter(nil), make(chan context.Context, 1)
	router.AddHandler("billing", "orders", oneMessage{}, "invoices", named("kafka"), func(msg *message.Message) ([]*message.Message, error) {
		contexts <- msg.Context()

		return nil, nil
	})

	if err := router.Run(t.Context()); err != nil {
		t.Fatal(err)
	}

	routed := <-contexts
	kept, reply := publications(nil), publications(message.Metadata{identity.OperationKey: "op"})

	for name, c := range map[string]struct {
		ctx        context.Context
		outputs    wire.Outputs
		returnTo   Recipient
		isReserved bool
	}{
		"kept":                      {routed, wire.Outputs{Stamp: 1, Kept: kept}, Nobody, true},
		"returned":                  {routed, wire.Outputs{Stamp: 1, Returned: kept[0].Messages}, Router, true},
		"returned to a handler":     {routed, wire.Outputs{Stamp: 1, Returned: kept[0].Messages}, OuterHandler, false},
		"returned without a router": {t.Context(), wire.Outputs{Stamp: 1, Returned: kept[0].Messages}, Router, false},
		"a returned reply":          {routed, wire.Outputs{Stamp: 1, Returned: reply[0].Messages}, Router, false},
	} {
		r := &Relay{DB: &store.DB{Timing: timing.Default()}, Holder: 1}
		r.Reserve(c.ctx, &c.outputs, c.returnTo)

		if got := c.outputs.Reservation.IsSet(); got != c.isReserved {
			t.Errorf("%s: is reserved: %t", name, got)
		}
	}
}

func TestWhichReservationsAreReleased(t *testing.T) {
	t.Parallel()

	own := wire.Outputs{Kept: publications(nil), Reservation: wire.Reservation{Until: 1}}

	for name, c := range map[string]struct {
		progress   progress
		isReleased bool
	}{
		"after a delivery":      {progress{left: own}, true},
		"after an error":        {progress{left: own, handover: &handover{withError: true}}, true},
		"during a turn":         {progress{left: own, turn: make(chan struct{})}, false},
		"with the router":       {progress{left: own, handover: &handover{}}, false},
		"without messages":      {progress{left: wire.Outputs{Reservation: own.Reservation}}, false},
		"without a reservation": {progress{left: wire.Outputs{Kept: own.Kept}}, false},
	} {
		new(Relay).release(&c.progress)

		if got := c.progress.changes > 0 && !c.progress.left.Reservation.IsSet(); got != c.isReleased {
			t.Errorf("%s: is released: %t", name, got)
		}
	}
}

func TestADuplicateOutwaitsThePauseOfAHold(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		const pause = 10 * time.Second

		r := &Relay{DB: &store.DB{Timing: timing.Durations{Forget: time.Hour, Publish: time.Second, Send: time.Minute}}}
		d := Occasion{Outputs: wire.Outputs{Stamp: 1, Kept: publications(nil)}, Message: message.NewMessage("e1", nil)}
		began, waited := time.Now(), make(chan time.Duration, 1)

		_, _ = r.Repeat(t.Context(), d, io.EOF, func() bool {
			go func() {
				r.takeTurn(t.Context(), d)
				waited <- time.Since(began)
			}()

			<-time.After(pause)

			return false
		})

		if got := <-waited; got != pause {
			t.Errorf("the duplicate has waited for %s, want %s", got, pause)
		}
	})
}
