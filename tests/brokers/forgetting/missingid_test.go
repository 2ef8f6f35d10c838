package forgetting_test

// These tests are about the letter of a message without an id.

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAMessageWithoutAnID(t *testing.T) {
	t.Parallel()

	publish := func(t *testing.T, s *service, payloads ...string) {
		for _, payload := range payloads {
			require.OK(t, s.pub.Publish(s.topic, message.NewMessage("", []byte(payload))))
		}
	}

	forgetting := map[string]client{"a GoChannel": inMemory, "MaxDeliver": withMaxDeliver}
	if servers.Included(t, "rabbitmq") {
		forgetting["NoRequeueOnNack"] = withoutRequeue
	}

	for name, connect := range forgetting {
		testdb.ForEachDialect(t, "has a letter on "+name, func(t *testing.T, db *testdb.DB) {
			s := newService(t, db, connect)
			s.start(t, s.charge)
			publish(t, s, "a", "b")

			require.ErrorNames(t, errors.New(s.awaitLetters(t, 2)[0].LastError), inbox.ErrNoEventID.Error())
		})
	}

	testdb.ForEachDialect(t, "is handled once on core NATS, behind Retry and with a held output", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Resend", time.Second)

		s, payloads := newService(t, db, onCoreNATS), []string{"a", "b", "b"}

		// Each delivery fails after its commit, as a later middleware or a publisher may.
		var calls, failures atomic.Int32

		failAfterCommit := func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				_, err := h(msg)
				if err == nil && failures.Add(1)%2 == 1 {
					err = errBusy
				}

				return nil, err
			}
		}

		s.middlewares = append(s.middlewares, middleware.Retry{MaxRetries: 3}.Middleware, failAfterCommit)
		returned := s.countReturns()
		broker := new(running.Recorder)
		broker.FailNext(1, errBusy)

		events := fixture.NewPublisher(t, s.Inbox, "events", broker)

		s.start(t, func(msg *message.Message) error {
			receipt := message.NewMessageWithContext(msg.Context(), fmt.Sprint(calls.Add(1)), nil)

			return errors.Join(s.Write(msg.Context(), string(msg.Payload)), events.Publish("receipts", receipt))
		})
		publish(t, s, payloads...)

		require.Eventually(t, "all receipts", func() bool { return returned.Load() == 3 && broker.Calls() > 3 })
		require.Equal(t, "effects", db.Effects(t), map[string]int{"a": 1, "b": 2})
		require.Equal(t, "calls", calls.Load(), 3)
		require.Equal(t, "notices", s.Log.Count("generated-id"), 1)
	})

	testdb.ForEachDialect(t, "is handled by one instance of a queue group on core NATS", func(t *testing.T, db *testdb.DB) {
		first, second := newService(t, db, inQueueGroup), newService(t, db, inQueueGroup)
		second.topic = first.topic

		for _, s := range []*service{first, second} {
			s.start(t, func(msg *message.Message) error { return s.Write(msg.Context(), string(msg.Payload)) })
		}

		payloads := running.Numbered("order %d", 30)
		publish(t, first, payloads...)
		db.AwaitEffects(t, payloads...)
	})

	testdb.ForEach(t, testdb.Servers, "keeps its new id in its letter on core NATS", func(t *testing.T, db *testdb.DB) {
		broken := newService(t, db, onCoreNATS)
		stop := broken.start(t, broken.chargeStrictly)
		publish(t, broken, "a")

		letter := broken.awaitLetters(t, 1)[0]

		stop()

		fixed := newService(t, db, onCoreNATS)
		record := func(msg *message.Message) error { return fixed.Write(msg.Context(), "a") }

		require.OK(t, deliver(t.Context(), letter, "billing", record, fixed.Inbox.Middleware))
		require.OK(t, deliver(t.Context(), letter, "billing", record, fixed.Inbox.Middleware))
		db.RequireOnce(t, "a")
	})

	testdb.ForEachDialect(t, "gets no id on core NATS if a middleware splits it", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, onCoreNATS)
		s.middlewares = append(s.middlewares, running.Before(func(msg *message.Message) error {
			msg.Payload = msg.Payload[:1]

			return nil
		}))
		s.start(t, s.charge)
		publish(t, s, "a,b")

		require.Equal(t, "the letter", string(s.awaitLetters(t, 1)[0].Message.Payload), "a,b")
		db.RequireOnce(t)
	})
}
