package refuse

import (
	"encoding/binary"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// deliveryOf returns a call for a new delivery of an event.
func deliveryOf(event int, consumer string) (c Request) {
	c = Request{Delivery: message.NewMessage("", nil), Consumer: consumer}
	binary.BigEndian.PutUint64(c.Event[:], uint64(event))

	return c
}

func TestPausesAreBoundedAndKeepTheNewestEvent(t *testing.T) {
	t.Parallel()

	pauses := &Pauses{Length: time.Minute}

	for n := range 2 * maxPaused {
		if pauses.NoteRefusal(deliveryOf(n, ""), new(Error)); pauses.Admit(deliveryOf(n, "")) == nil {
			t.Fatalf("event %d has no pause", n)
		}
	}

	if got := pauses.count.Load(); got != maxPaused {
		t.Errorf("%d events are paused, want %d", got, maxPaused)
	}
}

// waits starts all calls at once, and returns how long each has waited. end gets each call that is admitted.
func waits(t *testing.T, pauses *Pauses, end func(Request), calls ...Request) (all []time.Duration) {
	t.Helper()

	began, waited := time.Now(), make(chan time.Duration)

	for _, c := range calls {
		go func() {
			for paused := new(Paused); errors.As(pauses.Admit(c), &paused); {
				paused.Await(t.Context())
			}

			end(c)
			waited <- time.Since(began)
		}()
	}

	for range calls {
		all = append(all, <-waited)
	}

	return all
}

func TestASuccessEndsTheWaitOfTheOtherCopies(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		pauses := &Pauses{Length: time.Minute}
		pauses.NoteRefusal(deliveryOf(1, ""), new(Error))

		got := waits(t, pauses, func(c Request) { pauses.ForgetEvent(c.Event) }, deliveryOf(1, ""), deliveryOf(1, ""))
		if !slices.Equal(got, []time.Duration{time.Minute, time.Minute}) {
			t.Errorf("the copies waited %v, want a minute", got)
		}
	})
}

func TestARefusedConsumerMakesOneCallAMinute(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		pauses := &Pauses{Length: time.Minute}
		refuse := func(c Request) { pauses.NoteRefusal(c, new(Error)) }

		for range 2 * maxInARow { // the redeliveries of one event count once
			refuse(deliveryOf(0, "billing"))
		}

		for n := 1; n < maxInARow; n++ {
			if got := waits(t, pauses, refuse, deliveryOf(n, "billing")); got[0] != 0 {
				t.Errorf("event %d waited %v", n, got)
			}
		}

		got := waits(t, pauses, refuse, deliveryOf(10, "billing"), deliveryOf(11, "billing"), deliveryOf(12, "mailer"))
		if !slices.Equal(got, []time.Duration{0, time.Minute, 2 * time.Minute}) {
			t.Errorf("the events waited %v", got)
		}
	})
}
