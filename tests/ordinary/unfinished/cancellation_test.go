package unfinished_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type handlerFunc = func(s *service, call int, msg *message.Message) ([]*message.Message, error)

// finishesLate ignores its context, and always finishes this long after the subscriber's cancellation.
func finishesLate(late time.Duration) handlerFunc {
	return func(s *service, _ int, msg *message.Message) ([]*message.Message, error) {
		<-time.After(cancelAfter + late)

		return nil, s.finish(context.WithoutCancel(msg.Context()))
	}
}

// givesUpAtFirst writes, waits for its context's end and returns nil in its first calls.
func givesUpAtFirst(calls int) handlerFunc {
	return func(s *service, call int, msg *message.Message) ([]*message.Message, error) {
		if err := s.begin(msg.Context()); err != nil {
			return nil, err
		}

		if call > calls {
			return nil, s.finish(msg.Context())
		}

		<-msg.Context().Done()

		return nil, nil
	}
}

func TestAHandlerThatReturnsNilAfterACancellation(t *testing.T) {
	t.Parallel()

	const likeTheAckDeadline = cancelAfter + time.Millisecond

	for name, c := range map[string]struct {
		handler       handlerFunc
		cancellations int
		timeout       time.Duration // of the Timeout behind the inbox
		first         []message.HandlerMiddleware
		want          outcome
	}{
		"gives up": {
			handler: givesUpAtFirst(1), cancellations: 1, want: outcome{calls: 2, begun: 1, finished: 1, mails: 1},
		},
		"gives up five times": {
			handler: givesUpAtFirst(5), cancellations: 5, want: outcome{calls: 6, begun: 1, finished: 1, mails: 1},
		},
		"always gives up": {
			handler: givesUpAtFirst(100), cancellations: 10, want: outcome{calls: 6, poisoned: 1},
		},
		"gives up at a Timeout that equals the ack deadline": {
			handler: givesUpAtFirst(2), cancellations: 2, timeout: likeTheAckDeadline,
			want: outcome{calls: 3, begun: 1, finished: 1, mails: 1},
		},
		"gives up at its own Timeout": {handler: givesUpAtFirst(1), want: outcome{calls: 1, begun: 1}},
		"gives up at a Timeout in front": {
			handler: givesUpAtFirst(1), first: []message.HandlerMiddleware{middleware.Timeout(time.Second)},
			want: outcome{calls: 1, begun: 1},
		},
		"finishes within the grace period": {
			handler: finishesLate(300 * time.Millisecond), cancellations: 10, want: outcome{calls: 1, finished: 1, mails: 1},
		},
		"finishes long after the grace period": {
			handler: finishesLate(7 * time.Second), cancellations: 10, want: outcome{calls: 1, finished: 1, mails: 1},
		},
		"always finishes just after the grace period": {
			handler: finishesLate(3500 * time.Millisecond), cancellations: 10, want: outcome{calls: 2, finished: 1, mails: 2},
		},
		"always finishes just after its Timeout": {
			handler: finishesLate(300 * time.Millisecond), cancellations: 10, timeout: likeTheAckDeadline,
			want: outcome{calls: 3, finished: 1, mails: 3},
		},
	} {
		for _, at := range []moment{duringCall, atDeadline} {
			runInBubble(t, name+"/"+string(at), func(t *testing.T) {
				s := newService(t, openDatabase(t), readme)
				s.handler, s.first, s.timeout = c.handler, c.first, cmp.Or(c.timeout, timeout)

				got := s.run(slices.Repeat([]moment{at}, c.cancellations)...)
				got.seen = nil
				require.Equal(t, "the outcome", fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", c.want))
			})
		}
	}
}

// The outer inbox's grace period also judges the inner inbox, and no router would act on a nack.
func TestAStoppedHandlerOutsideARouterFailsInBothOfItsInboxes(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		outer := fixture.New(t, openDatabase(t), fixture.Consumer("billing"))
		inner := fixture.New(t, openDatabase(t), fixture.Consumer("billing"))
		ctx, cancel := context.WithCancel(t.Context())
		began := time.Now()

		_, err := outer.Inbox.Middleware(inner.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			cancel()
			<-msg.Context().Done()

			return nil, nil
		}))(message.NewMessageWithContext(ctx, "1", nil))

		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, "the grace period", time.Since(began), 3*time.Second)
		require.Equal(t, "records", outer.Count(t, "inbox")+inner.Count(t, "inbox"), 0)
	})
}

func TestAMiddlewaresOwnCancellationArrivesAtOnce(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.SQLite)
	s, router, orders := fixture.New(t, db), running.NewRouter(t), running.NewBroker()

	router.AddPlugin(s.Inbox.Plugin)
	router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			ctx, abort := context.WithCancel(msg.Context())
			abort()
			msg.SetContext(ctx)

			return h(msg)
		}
	}, s.Inbox.Middleware)
	router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
		_ = s.Write(msg.Context(), "aborted")

		return nil
	})
	running.Run(t, router)

	orders.Deliver(t, message.NewMessageWithContext(t.Context(), "1", nil))
	db.RequireOnce(t)
}

func TestANackedMessageIsRestored(t *testing.T) {
	t.Parallel()

	s := fixture.New(t, testdb.Open(t, testdb.SQLite), fixture.Consumer("billing"))
	msg := message.NewMessage("1", []byte("encoded"))

	require.OK(t, fixture.Handle(s.Inbox, msg, func(context.Context) error {
		msg.Payload = []byte("decoded")
		msg.Nack()

		return nil
	}))
	require.Equal(t, "the payload", string(msg.Payload), "encoded")
}

func TestACancelledBacklogThatWaitsForThePool(t *testing.T) {
	t.Parallel()

	const backlog = 10

	none := func(h message.HandlerFunc) message.HandlerFunc { return h }

	for name, c := range map[string]struct {
		front   message.HandlerMiddleware
		handled int
	}{
		"shares one grace period if it comes again": {inbox.FailuresOnly(none), 1},
		"is otherwise handled":                      {none, backlog},
	} {
		runInBubble(t, name, func(t *testing.T) {
			s := fixture.New(t, openDatabase(t), fixture.Consumer("billing"))
			h := c.front(s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				<-time.After(2 * time.Second)

				return nil, s.Write(msg.Context(), msg.UUID)
			}))

			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Millisecond, cancel)

			_ = running.Concurrently(backlog, func(i int) error {
				_, err := h(message.NewMessageWithContext(ctx, fmt.Sprint(i), nil))

				return err
			})
			require.Equal(t, "handled events", len(s.Effects(t)), c.handled)
		})
	}
}
