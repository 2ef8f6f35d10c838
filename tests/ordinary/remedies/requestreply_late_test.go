package remedies_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestACommandWhoseCallerHasGivenUp(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:     "using Replies with a request id",
		sections: []string{"docs/request-reply.md#repeated-requests"},
		run: func(t *testing.T, s *shop) string {
			return impatientCaller{usesReplies: s.follows, hasRequestID: s.follows}.run(t, s)
		},
		problem: "3 orders, error: false",
		want:    "1 orders, error: false",
	}, {
		name:     "checking the deadline",
		sections: []string{"docs/request-reply.md#repeated-requests"},
		run: func(t *testing.T, s *shop) string {
			result := impatientCaller{checksDeadline: true}.run(t, s)
			s.awaitWarning("early-reply")
			s.expected = []string{"early-reply"}

			return result
		},
		want: "1 orders, error: false",
	}, {
		name: "checking the deadline with Replies",
		run:  impatientCaller{usesReplies: true, checksDeadline: true}.run,
		want: "1 orders, error: false",
	}, {
		name:     "doing both",
		sections: []string{"docs/request-reply.md#repeated-requests"},
		run: func(t *testing.T, s *shop) string {
			s.expected = []string{"id-collision"} // each try has another deadline

			return impatientCaller{usesReplies: true, hasRequestID: true, checksDeadline: true}.run(t, s)
		},
		want: "0 orders, error: true",
	}})
}

// impatientCaller gives up twice during an outage, and tries a third time afterwards. Its service has AckCommandErrors.
type impatientCaller struct{ usesReplies, hasRequestID, checksDeadline bool }

func (c impatientCaller) run(t *testing.T, s *shop) string {
	s.open()
	desk := newReservationDesk(t, s, deskConfig{
		usesReplies: c.usesReplies,
		ackErrors:   true,
		reserve: func(ctx context.Context, cmd *reserveCommand) error {
			if c.checksDeadline && time.Now().After(cmd.Deadline) {
				return errors.New("the caller has given up")
			}

			return s.write(ctx, cmd.Order)
		},
	})

	s.run()

	requestIDs := make(map[string]bool)
	try := func(patience time.Duration) (hearsError bool, err error) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()

		cmd := &reserveCommand{RequestID: uuid.NewString(), Order: "1"}
		if c.hasRequestID {
			cmd.RequestID = "request-1"
		}

		if c.checksDeadline {
			cmd.Deadline, _ = ctx.Deadline()
		}

		requestIDs[cmd.RequestID] = true

		return desk.hearsError(ctx, cmd, 1)
	}

	plugIn := s.outage.unplug()

	for range 2 {
		_, err := try(100 * time.Millisecond)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	}

	plugIn()

	// A try with the same id and another deadline adds a collision letter.
	require.Eventually(t, "the late commands", func() bool { return s.db.Count(t, "inbox") >= len(requestIDs) })

	hearsError, err := try(require.Patience)
	require.OK(t, err)

	return fmt.Sprintf("%d orders, error: %t", s.db.Count(t, "effects"), hearsError)
}

func TestASavedReply(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "is clear text",
		sections: []string{"docs/request-reply.md#repeated-requests"},
		run: func(t *testing.T, s *shop) string {
			s.open()
			desk := newReservationDesk(t, s, deskConfig{usesReplies: true, reserve: s.reserveAndFailOnce})
			stop := s.run()

			_, err := desk.hearsError(t.Context(), &reserveCommand{RequestID: "request-1", Order: "ann"}, 1)
			require.OK(t, err)
			stop() // deletes the outputs that do not stay

			saved := s.db.Lines(t, "SELECT messages FROM "+s.db.Table("inbox_outputs"))

			return fmt.Sprint("has the token: ", strings.Contains(strings.Join(saved, ""), "token of ann"))
		},
		want: "has the token: true",
	}})
}
