package habits_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheAnswerThatAStoredHandlersGoroutineSees(t *testing.T) {
	t.Parallel()

	s, answers := newService(t, testdb.OpenWithEffects(t, testdb.Default())), make(chan string, 2)
	s.startStored(t, func(msg *message.Message) error {
		call := s.calls.Load()

		go func() { answers <- fmt.Sprint(call, " ", answerTo(msg)) }()

		if call == 1 {
			return errInvalid
		}

		return nil
	})
	s.deliver(t, "e1")

	got := map[string]bool{require.Await(t, "an answer", answers): true, require.Await(t, "another answer", answers): true}
	require.Equal(t, "answers", got, map[string]bool{"1 nacked": true, "2 acked": true})
}

func TestAStoredHandlersNackRollsInTxBack(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.Default())
	s := newService(t, db)
	s.startStored(t, func(msg *message.Message) error {
		call := s.calls.Load()
		if call == 1 {
			msg.Nack()
		}

		return inbox.InTx(msg.Context(), func(*sql.Tx) error {
			if call == 2 {
				msg.Nack()
			}

			return s.Write(msg.Context(), fmt.Sprint("call ", call))
		})
	})
	s.deliver(t, "e1")
	db.AwaitOnce(t, "call 3")
}

func TestAMiddlewaresInTxAfterAStoredHandlersFailure(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.Default())
	s := newService(t, db)
	s.router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			_, err := h(msg)

			return nil, inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.Write(msg.Context(), err.Error()) })
		}
	})
	s.startStored(t, func(*message.Message) error { return errInvalid })
	s.deliver(t, "e1")
	db.AwaitOnce(t, errInvalid.Error())
}

func TestALateGoroutineOfAFailedAttemptPublishesNothing(t *testing.T) {
	t.Parallel()

	s, first := newService(t, testdb.OpenWithEffects(t, testdb.Default())), make(chan *message.Message, 1)

	_, err := s.Inbox.AddConsumerHandler(s.router, "billing", "orders", s.orders, func(msg *message.Message) error {
		first <- msg

		return errInvalid
	}, inbox.WithMaxAttempts(1))
	require.OK(t, err)
	running.Run(t, s.router)
	s.deliver(t, "e1")

	require.ErrorNames(t, s.invoice(require.Await(t, "the handler", first).Context()), "an attempt that has failed")
	require.Equal(t, "messages", s.sent.Topics(), nil)
}

func TestAMiddlewareThatCallsTheHandlerSeveralTimes(t *testing.T) {
	t.Parallel()

	eachLine := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			for line := range strings.FieldsSeq(msg.UUID) {
				msg.Payload = []byte(line)

				err := inbox.InTx(msg.Context(), func(*sql.Tx) error {
					_, err := h(msg)

					return err
				})
				if err != nil && !errors.Is(err, errInvalid) {
					return nil, err
				}
			}

			return nil, nil
		}
	}

	handle := func(ctx context.Context, s *service, line string) error {
		if err := s.Write(ctx, line); err != nil || line != "bad" {
			return err
		}

		return errInvalid
	}

	for _, lines := range []string{"a bad bad b", "bad a b"} {
		t.Run("writes the valid lines of "+lines, func(t *testing.T) {
			t.Parallel()

			db := testdb.OpenWithEffects(t, testdb.Default())
			s := newService(t, db)
			s.start(t, func(msg *message.Message) error { return handle(msg.Context(), s, string(msg.Payload)) }, s.Inbox.Middleware, eachLine)
			s.redeliver(t, lines)
			db.RequireOnce(t, "a", "b")
		})
	}

	t.Run("cannot hide that a repetition was left out", func(t *testing.T) {
		t.Parallel()

		db := testdb.OpenWithEffects(t, testdb.Default())
		s := newService(t, db)
		s.start(t, func(msg *message.Message) error { return handle(msg.Context(), s, "bad") },
			s.Inbox.Middleware, middleware.NewIgnoreErrors([]error{errInvalid}).Middleware, middleware.Timeout(require.Patience), retry)

		require.Equal(t, "the answer", s.deliver(t, "e1"), "nacked")
		db.RequireOnce(t)
	})
}
