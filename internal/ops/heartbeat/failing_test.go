package heartbeat

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

func fail(f *Failures, n byte) {
	f.Note(identity.Key{n}, identity.Event{ID: fmt.Sprint("e", n)}, errors.New("declined"))
}

func requireFirst(t *testing.T, f *Failures, want string) {
	t.Helper()

	got := "none"
	if events := f.observe("billing"); len(events) > 0 {
		e := events[0]
		got = fmt.Sprintf("%s: %d in %s, expected: %t", e.EventID, e.Failures, e.FailingFor, e.Expected)
	}

	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAnEventThatStopsComingIsNoLongerExpected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var f Failures

		fail(&f, 1)
		time.Sleep(time.Second)
		fail(&f, 1)
		requireFirst(t, &f, "e1: 2 in 1s, expected: true")

		time.Sleep(maxRepeatPause + time.Second)
		requireFirst(t, &f, "e1: 2 in 1s, expected: false")

		if f.Forget(identity.Key{2}); f.watching.Load() {
			t.Error("successes still take the lock")
		}

		time.Sleep(keepFailure)
		requireFirst(t, &f, "none")
	})
}

func TestASlowRedeliveryStaysExpected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var f Failures

		fail(&f, 1)
		time.Sleep(5 * time.Minute)
		fail(&f, 1)
		time.Sleep(maxRedeliveryWait)
		requireFirst(t, &f, "e1: 2 in 5m0s, expected: true")

		time.Sleep(time.Second)
		requireFirst(t, &f, "e1: 2 in 5m0s, expected: false")
	})
}

func TestAFloodOfFailuresKeepsTheLongestFailingEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var f Failures

		for n := range byte(255) {
			fail(&f, 0)
			fail(&f, n+1)
			time.Sleep(time.Second / 4)
		}

		requireFirst(t, &f, "e0: 255 in 1m3.5s, expected: true")

		if tracked, reported := len(f.events), len(f.observe("billing")); tracked != maxTracked || reported != maxReportedPerConsumer {
			t.Errorf("%d events are tracked, and %d reported", tracked, reported)
		}

		time.Sleep(2 * maxRepeatPause)
		fail(&f, 200)
		requireFirst(t, &f, "e200: 1 in 0s, expected: true")
	})
}

func TestASuccessEndsTheFailure(t *testing.T) {
	t.Parallel()

	var f Failures

	fail(&f, 1)
	f.Forget(identity.Key{1})
	requireFirst(t, &f, "none")

	if f.watching.Load() {
		t.Error("successes still take the lock")
	}
}
