package remedies_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Report: ServicePulse 2764.
func TestRequeueingInSeveralSteps(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "behind a pause",
		sections: []string{"docs/order.md#order-of-stored-messages"},
		run:      requeueTheNewerLetterFirst,
		problem:  "[1 0]",
		want:     "[0 1]",
	}})
}

// requeueTheNewerLetterFirst uses the command line, which reaches the service only through the database.
func requeueTheNewerLetterFirst(t *testing.T, s *shop) string {
	var (
		isRepaired atomic.Bool
		handled    running.List[int]
	)

	calls := make(chan struct{}, 2)

	s.expected = deadLetterLines
	s.openForSlowHandler()
	s.startSlow(func(msg *message.Message) error {
		if !isRepaired.Load() {
			return errBadOrder
		}

		handled.Add(numberOf(msg))
		calls <- struct{}{}

		return nil
	}, inbox.WithMaxAttempts(1), inbox.WithOrderingKey(func(*message.Message) string { return "account" }))

	older, newer := newOrder(0), newOrder(1)
	s.deliver(older)
	s.deliver(newer)
	testdb.AwaitDead(t, s.ib, 2)
	isRepaired.Store(true)

	between := require.Patience
	if s.follows {
		between = hangs

		s.command(succeeds, "pause", "billing")
		<-time.After(5 * time.Second) // the advice itself; no process reports that it has seen a pause
	}

	s.command(succeeds, "requeue", newer.UUID)

	select {
	case <-calls:
	case <-time.After(between):
	}

	s.command(succeeds, "requeue", older.UUID)

	if s.follows {
		s.command(succeeds, "resume", "billing")
	}

	s.awaitNothingUnfinished()

	return fmt.Sprint(handled.All())
}
