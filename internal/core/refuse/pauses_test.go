package refuse

import (
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

func keyOf(n int) (key identity.Key) {
	binary.BigEndian.PutUint64(key[:], uint64(n))

	return key
}

func TestPausesAreBoundedAndKeepTheNewestEvent(t *testing.T) {
	t.Parallel()

	pauses := &Pauses{Length: time.Minute}

	for n := range 2 * maxPaused {
		if pauses.Note(keyOf(n), new(Error)); !pauses.Has(keyOf(n)) {
			t.Fatalf("event %d has no pause", n)
		}
	}

	if got := pauses.count.Load(); got != maxPaused {
		t.Errorf("%d events are paused, want %d", got, maxPaused)
	}
}

func TestASuccessEndsTheWaitOfTheOtherCopies(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		pauses, key, began := &Pauses{Length: time.Minute}, keyOf(1), time.Now()
		pauses.Note(key, new(Error))

		waited := make(chan time.Duration)

		for range 2 {
			go func() {
				if err := pauses.Await(t.Context(), key); err != nil {
					t.Error(err)
				}

				pauses.Note(key, nil)
				waited <- time.Since(began)
			}()
		}

		if first, second := <-waited, <-waited; first != time.Minute || second != time.Minute {
			t.Errorf("the copies waited %s and %s, want a minute", first, second)
		}
	})
}
