package start_test

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// Without the router's locks, this test crashes now and then, and always fails under -race.
func TestHandlersMayBeAddedWhileTheRouterStarts(t *testing.T) {
	t.Parallel()

	s, broker := newService(t), running.NewPubSub(t)
	add := func(n int) {
		s.router.AddConsumerHandler(fmt.Sprint("billing-", n), "orders", broker, s.charge).AddMiddleware(middleware.Recoverer)
	}

	s.router.AddMiddleware(s.Inbox.Middleware)
	add(0)

	added := make(chan int)

	go func() {
		n := 1
		for ; n < 500 && !s.router.IsRunning(); n++ {
			add(n)
			runtime.Gosched()
		}

		added <- n
	}()

	require.OK(t, s.start(t))

	handlers := require.Await(t, "the last handler", added)
	require.OK(t, s.router.RunHandlers(t.Context()))

	running.Publish(t, broker, "orders", message.NewMessage("e1", nil))
	require.Equal(t, "effects", s.Effects(t)["e1"], handlers)
}

func TestTheRetryOfALateHandlerWritesOnce(t *testing.T) {
	t.Parallel()

	again := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if outputs, err := h(msg); err == nil {
				return outputs, nil
			}

			return h(msg)
		}
	}

	for name, inside := range map[string][]message.HandlerMiddleware{
		"behind Timeout":  {middleware.Timeout(require.Patience), middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}.Middleware},
		"written by hand": {again},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			var calls atomic.Int32

			s, broker, ids := newService(t), running.NewPubSub(t), running.Numbered("e%d", 10)
			s.router.AddMiddleware(s.Inbox.Middleware)
			s.router.AddConsumerHandler("mailer", "mails", broker, s.charge)
			require.OK(t, s.start(t))

			s.router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
				if calls.Add(1)%2 == 1 {
					return cmp.Or(s.charge(msg), errors.New("the provider is busy"))
				}

				return s.charge(msg)
			}).AddMiddleware(inside...)
			require.OK(t, s.router.RunHandlers(t.Context()))

			for _, id := range ids {
				running.Publish(t, broker, "orders", message.NewMessage(id, nil))
			}

			s.RequireOnce(t, ids...)
		})
	}
}

func TestLateHandlersDoNotLengthenEachOthersChain(t *testing.T) {
	t.Parallel()

	s, broker, depths := newService(t), running.NewPubSub(t), make(chan int, 1)
	s.router.AddMiddleware(s.Inbox.Middleware)
	s.router.AddConsumerHandler("mailer", "mails", broker, s.charge)
	require.OK(t, s.start(t))

	var first int

	for _, name := range running.Numbered("billing-%d", 100) {
		s.router.AddConsumerHandler(name, name, broker, func(*message.Message) error {
			depths <- runtime.Callers(0, make([]uintptr, 1000))

			return nil
		}).AddMiddleware(middleware.Recoverer)
		require.OK(t, s.router.RunHandlers(t.Context()))
		running.Publish(t, broker, name, message.NewMessage("e1", nil))

		depth := <-depths
		first = cmp.Or(first, depth)

		const forOtherHandlers = 10 // the frames that number a handler depend on the handlers of parallel tests
		require.Equal(t, "the stack of "+name+" is as deep as the first", depth <= first+forOtherHandlers, true)
	}
}
