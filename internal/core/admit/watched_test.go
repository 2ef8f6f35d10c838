package admit

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
)

// repeating is a scheduler that runs a call three times, each time after an outage of an hour.
type repeating struct{ process.Scheduler }

func (repeating) Run(c *process.Call) (result attempt.Result) {
	for i := 0; i < 3 && result.Err == nil; i++ {
		time.Sleep(time.Hour)

		_, result.Err = c.Run(context.Background(), nil)
	}

	return result
}

func TestWatchdogCountsNeitherWaitingNorRepeatedRuns(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		dog := attempt.NewWatchdog(10 * time.Second)
		c := &process.Call{Attempt: attempt.New(attempt.Setup{Watchdog: dog}, attempt.State{}), Run: func(context.Context, *process.Member) ([]*message.Message, error) {
			time.Sleep(6 * time.Second)

			return nil, nil
		}}

		dog.Resume()
		time.Sleep(time.Second)

		if result := (watched{repeating{}}).Run(c); result.Err != nil {
			t.Fatal(result.Err)
		}

		start := time.Now()
		if <-dog.Context().Done(); time.Since(start) != 3*time.Second {
			t.Errorf("it expired after another %s, want 3s", time.Since(start))
		}
	})
}
