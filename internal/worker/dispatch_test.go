package worker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

func TestDispatchOfAMessageThatASlowDatabaseLeasedTooLongAgoReturnsItAndGoesOn(t *testing.T) {
	t.Parallel()

	const lease = time.Minute

	s := &subscription{
		workers:  new(Workers),
		settings: Settings{Lease: lease}, life: newLifetime(t.Context(), context.Background()),
		slots: slots{free: 1}, ready: make(chan *delivery, 1), completions: make(chan completion, 1),
	}

	s.ready <- s.newLeasedDelivery(queue.Leased{}, wire.Stored{Message: message.NewMessage("e1", nil)}, time.Now().Add(-lease))
	close(s.ready)
	s.dispatchAll()

	if c := <-s.completions; c.Outcome != queue.Returned {
		t.Errorf("the outcome is %s", c.Outcome)
	}

	if s.slots.take(1) != 1 {
		t.Error("nothing is leased any more, as if nobody read the messages")
	}
}

func TestSlowHandlerIsLoggedAfterTenLeases(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		logger := watermill.NewCaptureLogger()
		s := &subscription{
			host: Host{Advice: &advice.Log{Logger: logger}}, workers: new(Workers), settings: Settings{Lease: 30 * time.Second},
			life: lifetime{working: t.Context(), messages: t.Context()},
		}
		s.beat.tick()

		go s.awaitAnswer(s.newDelivery(t.Context(), store.Event{}, message.NewMessage("e1", nil), attempt.Claim{Kind: attempt.Unstored}))

		for minute, want := range []int{0, 0, 0, 0, 1, 1, 1} {
			time.Sleep(time.Minute)
			s.beat.tick()
			synctest.Wait()

			if got := len(logger.Captured()[watermill.ErrorLogLevel]); got != want {
				t.Errorf("%d lines after %d minutes, want %d", got, minute+1, want)
			}
		}
	})
}
