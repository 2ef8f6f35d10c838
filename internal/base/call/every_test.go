package call

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestEveryEndsWhenItIsStoppedOrTheFunctionDeclines(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		calls := make(chan int, 100)
		upTo := func(most int) func() bool {
			return func() bool {
				calls <- most

				return len(calls) < most
			}
		}

		Every(time.Second, upTo(2))
		time.Sleep(time.Minute)

		stop := Every(time.Second, upTo(100))

		time.Sleep(3500 * time.Millisecond)
		stop()
		time.Sleep(time.Minute)

		if len(calls) != 2+3 {
			t.Errorf("got %d calls", len(calls))
		}
	})
}
