package batch

import (
	"io"
	"testing"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/core/process"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// A message records its outcome without the queue's lock. Many waiters and rounds let that happen at each step of the search.
func TestAWaiterIsRefusedWheneverItsPredecessorFails(t *testing.T) {
	t.Parallel()

	for range 200 {
		b := Batches{running: make(map[identity.Key]*waiter)}
		predecessor := ordering.Start("account").Next()
		call := &process.Call{Attempt: new(attempt.Attempt), Ticket: predecessor.Next()}

		for range 100 {
			b.waiting = append(b.waiting, &waiter{call: call, alone: true, turn: make(chan turn, 1)})
		}

		go predecessor.RecordOutcome(io.EOF)

		for len(b.waiting) > 0 {
			if len(b.takeWaiters(1)) > 0 {
				t.Fatal("a message runs although its predecessor has failed")
			}
		}
	}
}
