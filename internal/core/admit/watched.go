package admit

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/process"
)

// watched is a scheduler that applies inbox.WithHandlerTimeout to a call. It pauses the attempt's watchdog except while
// the user's code runs, so waiting for the database does not count. If the inbox repeats a run, the time of the earlier
// run does not count either. A run that outlasts the watchdog fails, whatever it returns.
//
// For example, a limit of 10 s may have 9 s left when the call begins. Each run then gets 9 s. If the last run takes
// 6 s, the rest of the attempt has 3 s.
type watched struct{ process.Scheduler }

// Run implements [process.Scheduler].
func (w watched) Run(c *process.Call) attempt.Result {
	dog := c.Watchdog
	run := c.Run

	left := dog.Pause()
	defer dog.Resume()

	c.Run = func(ctx context.Context, member *process.Member) (outputs []*message.Message, err error) {
		dog.ResumeWith(left)

		defer func() {
			dog.Pause()

			if late := dog.Err(); late != nil {
				err = late
			}
		}()

		return run(ctx, member)
	}

	return w.Scheduler.Run(c)
}
