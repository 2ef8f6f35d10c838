package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/store"
)

func TestSlowHandler_is_logged_after_ten_leases(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		logger := watermill.NewCaptureLogger()
		s := &subscription{
			host: Host{Logger: logger}, workers: new(Workers), settings: Settings{Lease: 30 * time.Second},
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
