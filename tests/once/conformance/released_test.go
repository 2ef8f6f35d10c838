package conformance_test

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"weak"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// selfContained is a handler that refers to its own middleware chain, as a service's struct may.
type selfContained struct {
	chain message.HandlerFunc
	calls int
}

func (s *selfContained) handle(*message.Message) ([]*message.Message, error) {
	s.calls++

	return nil, nil
}

func TestMiddlewareThatIsAppliedPerMessage(t *testing.T) {
	t.Parallel()

	for name, middlewareOf := range map[string]func(ib *inbox.Inbox) message.HandlerMiddleware{
		"Middleware": func(ib *inbox.Inbox) message.HandlerMiddleware { return ib.Middleware },
		"Pick": func(ib *inbox.Inbox) message.HandlerMiddleware {
			return inbox.Pick(func(*message.Message) (*inbox.Inbox, error) { return ib, nil })
		},
	} {
		for _, batching := range []int{1, 8} {
			t.Run(fmt.Sprintf("%s releases its handlers with batches of %d", name, batching), func(t *testing.T) {
				t.Parallel()

				apply := middlewareOf(newInbox(t, testdb.OpenWithEffects(t, testdb.Default()), inbox.WithBatching(batching)))

				var handlers []weak.Pointer[selfContained]

				for i := range 20 {
					s := new(selfContained)
					s.chain = apply(s.handle)
					handlers = append(handlers, weak.Make(s))

					_, err := s.chain(delivery(fmt.Sprint("e", i)))
					require.OK(t, err)
					require.Equal(t, "calls", s.calls, 1)
				}

				require.Eventually(t, "all handlers are collected", func() bool {
					runtime.GC()

					return !slices.ContainsFunc(handlers, func(h weak.Pointer[selfContained]) bool { return h.Value() != nil })
				})
				runtime.KeepAlive(apply)
			})
		}
	}
}
