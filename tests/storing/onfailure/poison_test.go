package onfailure_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// bury puts a poison queue around the handler and other middlewares. It acks messages that have failed.
func (s *station) bury(t *testing.T, others ...message.HandlerMiddleware) <-chan *message.Message {
	t.Helper()

	buried := make(chan *message.Message, 1)
	poisonQueue, err := middleware.PoisonQueue(running.PublisherFunc(func(_ string, messages ...*message.Message) error {
		buried <- messages[0]

		return nil
	}), "poison")
	require.OK(t, err)

	s.outer = append([]message.HandlerMiddleware{poisonQueue, inbox.RecordErrors}, others...)

	return buried
}

// putBack delivers a poisoned message again, once the inbox is done with it.
func (s *station) putBack(t *testing.T, buried <-chan *message.Message, onRecord int) {
	t.Helper()

	msg := require.Await(t, "the poisoned message", buried)
	s.AwaitEmptyQueue(t)
	require.Equal(t, "on record", s.Count(t, "inbox"), onRecord)

	back := msg.Copy()
	back.SetContext(context.Background())
	require.OK(t, s.broker.Publish(orders, back))
}

func TestPoisonQueueAroundAHandler(t *testing.T) {
	t.Parallel()

	for name, plain := range map[string]bool{", under the middleware": false, ", with InTx": true} {
		forEachMode(t, "takes a message, which is handled when it is put back"+name, func(t *testing.T, s *station) {
			buried := s.bury(t)
			s.plain, s.then = plain, failing(2)
			s.start(t)
			s.deliver(t, "e1")
			s.putBack(t, buried, 0)
			s.awaitDone(t, "e1", 2)
			s.RequireOnce(t, "e1")
		})
	}

	forEachMode(t, "takes a message from the inbox's middleware, although RecordErrors is outside and sees no error", func(t *testing.T, s *station) {
		buried := s.bury(t)
		s.outer = append([]message.HandlerMiddleware{inbox.RecordErrors}, s.outer[0]) // the poison queue
		s.then = failing(2)
		s.start(t)
		s.deliver(t, "e1")
		s.putBack(t, buried, 0)
		s.awaitDone(t, "e1", 2)
		s.RequireOnce(t, "e1")
	})

	forEachMode(t, "takes a message, and steps that have succeeded are not repeated when it is put back", func(t *testing.T, s *station) {
		calls, buried := make(map[string]int), s.bury(t)
		s.plain, s.then = true, s.charging(calls)
		s.start(t)
		s.deliver(t, "e1")

		for range 4 {
			s.putBack(t, buried, 0)
		}

		s.awaitDone(t, "e1", 5)
		require.Equal(t, "calls", calls, map[string]int{"charge": 1, "notify": 3})
		s.RequireOnce(t, "e1")
	})

	testdb.ForEachDialect(t, "takes a message whose transaction was committed without an answer, and its event stays on record", withStation(func(t *testing.T, s *station) {
		buried := s.bury(t)
		s.stores, s.plain = true, true
		s.then = func(int, *message.Message) ([]*message.Message, error) {
			s.Exec(t, "UPDATE "+s.Table("inbox")+" SET processed_at = received_at")

			return nil, errNoCustomer
		}
		s.start(t)
		s.deliver(t, "e1")
		s.putBack(t, buried, 1)
	}))

	forEachMode(t, "takes a message whose event is processed, and only its outputs are published when it is put back", func(t *testing.T, s *station) {
		var attempts atomic.Int64

		pub := new(running.Recorder)
		pub.FailNext(1, errBrokerAway)

		buried := s.bury(t, running.Before(func(*message.Message) error {
			if attempts.Add(1) == 2 {
				return errNoCustomer
			}

			return nil
		}))
		s.pub = pub
		s.then = invoicing
		s.start(t)
		s.deliver(t, "e1")
		s.putBack(t, buried, 1)
		s.AwaitEmptyQueue(t)
		require.Equal(t, "published", pub.UUIDs(), []string{"invoice of e1"})
		require.Equal(t, "runs", s.ran("e1"), 1)
		s.RequireOnce(t, "e1")
	})
}
