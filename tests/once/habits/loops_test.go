package habits_test

import (
	"cmp"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestALoopsAckedFailureAfterAWrite(t *testing.T) {
	t.Parallel()

	answer := func(msg *message.Message, err error) {
		if err != nil {
			msg.Nack()
		}

		msg.Ack()
	}
	leaveToHandler := func(*message.Message, error) {}

	plain := func(queue message.HandlerMiddleware) message.HandlerMiddleware { return queue }
	patientRetry := func(queue message.HandlerMiddleware) message.HandlerMiddleware {
		backoff := middleware.Retry{MaxRetries: 6, InitialInterval: 50 * time.Millisecond, MaxInterval: time.Minute, Multiplier: 2}

		return func(h message.HandlerFunc) message.HandlerFunc { return queue(backoff.Middleware(h)) }
	}

	for name, c := range map[string]struct {
		wrap   func(queue message.HandlerMiddleware) message.HandlerMiddleware
		answer func(*message.Message, error)
		calls  int32
	}{
		"FailuresOnly":                           {inbox.FailuresOnly, answer, 1},
		"FailuresOnly in a loop that never acks": {inbox.FailuresOnly, leaveToHandler, 1},
		"PoisonQueue":                            {plain, answer, 1},
		"a Retry that outlasts the late nack":    {patientRetry, answer, 7},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.Default()}, "makes one poison copy under "+name, func(t *testing.T, db *testdb.DB) {
			db.SetDuration(t, "Grace", time.Second)

			s, broker := newService(t, db, fixture.Consumer("billing")), running.NewPubSub(t)
			handle := c.wrap(s.poisonQueue(t))(s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				defer msg.Ack()

				if msg.UUID != "invalid" {
					return nil, s.charge(msg)
				}

				s.calls.Add(1)

				return nil, cmp.Or(s.charge(msg), errInvalid)
			}))

			messages, err := broker.Subscribe(t.Context(), "orders")
			require.OK(t, err)

			go func() {
				for msg := range messages {
					_, err := handle(msg)
					c.answer(msg, err)
				}
			}()

			running.Publish(t, broker, "orders", message.NewMessage("invalid", nil))
			running.Publish(t, broker, "orders", message.NewMessage("e1", nil))

			require.Equal(t, "poison copies", s.sent.Topics(), []string{"poison"})
			require.Equal(t, "calls", s.calls.Load(), c.calls)
			db.RequireOnce(t, "e1")
		})
	}
}
