package process

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
)

func TestWatchdog_counts_neither_waiting_nor_repeated_runs(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		dog := attempt.NewWatchdog(10 * time.Second)
		w := &Work{Attempt: attempt.New(attempt.Setup{Watchdog: dog}, attempt.State{}), Run: func(context.Context, *Tx) ([]*message.Message, error) {
			time.Sleep(6 * time.Second)

			return nil, nil
		}}

		dog.Resume()
		time.Sleep(time.Second)

		stop := w.watch(nil)

		for range 3 {
			time.Sleep(time.Hour) // an outage

			if _, err := w.Run(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
		}

		stop()

		start := time.Now()
		if <-dog.Expired(); time.Since(start) != 3*time.Second {
			t.Errorf("it expired after another %s, want 3s", time.Since(start))
		}
	})
}
