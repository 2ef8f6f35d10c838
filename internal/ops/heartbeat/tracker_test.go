package heartbeat

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAHungRetryDoesNotHideAStalledBroker(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		var c Consumer

		c.Begin("retry", true, new(QueueTime))
		time.Sleep(time.Second)
		c.Begin("new", false, new(QueueTime))
		time.Sleep(NormalAttempt)

		if s := c.observe(); !s.LongestStored {
			t.Errorf("within the normal time: got %+v", s)
		}

		time.Sleep(time.Second)

		if s := c.observe(); s.LongestStored {
			t.Errorf("beyond the normal time: got %+v", s)
		}
	})
}

func TestTheWaitBehindOtherHandlersIsNoPartOfAnAttempt(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		var c Consumer

		queued := new(QueueTime)
		c.Begin("waiting", false, queued)
		queued.Start()
		time.Sleep(time.Hour)

		if s := c.observe(); s.LongestAttempt != time.Hour {
			t.Errorf("while other consumers starve this consumer: got %+v", s)
		}

		c.Succeeded.Add(1)

		running := c.Begin("running", false, new(QueueTime))
		time.Sleep(time.Second)

		if s := c.observe(); s.LongestEventID != "running" || s.LongestAttempt != time.Second {
			t.Errorf("during the wait: got %+v", s)
		}

		running.End()
		queued.Stop()
		time.Sleep(time.Minute)

		if s := c.observe(); s.LongestEventID != "waiting" || s.LongestAttempt != time.Minute {
			t.Errorf("after the wait: got %+v", s)
		}
	})
}
