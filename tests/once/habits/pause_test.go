package habits_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestARefusalIsNotRepeated(t *testing.T) {
	t.Parallel()

	for name, react := range reactions {
		testdb.ForEach(t, []testdb.Engine{testdb.Default()}, "by Retry if the handler "+name, func(t *testing.T, db *testdb.DB) {
			s := newService(t, pauseFor(t, db, time.Hour))
			s.start(t, func(msg *message.Message) error { return react(msg.Context(), s.chargeWithoutContext(msg)) },
				inbox.FailuresOnly(s.poisonQueue(t)), retry, s.Inbox.Middleware)

			require.Equal(t, "the answer", s.deliver(t, "e1"), "acked")
			require.Equal(t, "messages", s.sent.Topics(), []string{"poison"})
			require.Equal(t, "calls", s.calls.Load(), 1)
		})
	}

	testdb.ForEachDialect(t, "by a redelivery if the handler hides it", func(t *testing.T, db *testdb.DB) {
		s := newService(t, pauseFor(t, db, time.Hour))
		stop := s.start(t, func(msg *message.Message) error {
			_ = s.chargeWithoutContext(msg)

			return errInvalid
		})
		s.deliver(t, "e1")

		waiting := s.send(context.Background(), "e1")

		stop()
		require.Equal(t, "the answer", require.Await(t, "the shutdown", waiting), "nacked")
		require.Equal(t, "calls", s.calls.Load(), 1)
	})
}

func TestThePauseOfARefusedConsumer(t *testing.T) {
	t.Parallel()

	refuseThree := func(t *testing.T, s *service) {
		for _, id := range running.Numbered("refused-%d", 3) {
			require.Equal(t, "the answer", s.deliver(t, id), "acked")
		}
	}

	for _, isFiltered := range []bool{false, true} {
		for _, batch := range []int{1, 16} {
			testdb.ForEachDialect(t, fmt.Sprint("keeps a backlog out of the poison queue, ", isFiltered, batch), func(t *testing.T, db *testdb.DB) {
				db.SetMaxOpenConns(4)

				s := newService(t, pauseFor(t, db, time.Hour), inbox.WithBatching(batch))

				queue := s.poisonQueue(t)
				if isFiltered {
					queue = inbox.FailuresOnly(queue)
				}

				stop := s.start(t, s.refusedUnless("known"), queue, s.Inbox.Middleware)

				s.deliver(t, "known")
				refuseThree(t, s)

				var backlog []<-chan string
				for _, id := range running.Numbered("e%d", 100) {
					backlog = append(backlog, s.send(context.Background(), id))
				}

				require.Equal(t, "the answer to a duplicate", s.deliver(t, "known"), "acked")
				stop()

				for _, answer := range backlog {
					require.Equal(t, "the answer in the shutdown", require.Await(t, "the answer", answer), "nacked")
				}

				require.Equal(t, "calls", s.calls.Load(), 4)
				require.Equal(t, "poison copies", len(s.sent.Topics()), 3)
			})
		}
	}

	testdb.ForEachDialect(t, "ends with a success", func(t *testing.T, db *testdb.DB) {
		const pause = time.Second

		var isRepaired atomic.Bool

		s := newService(t, pauseFor(t, db, pause))
		s.start(t, func(msg *message.Message) error {
			if !isRepaired.Load() {
				return s.chargeWithoutContext(msg)
			}

			_ = s.insertNull(msg.Context()) // on PostgreSQL, the inbox repeats this call within its turn

			return s.charge(msg)
		}, inbox.FailuresOnly(s.poisonQueue(t)), s.Inbox.Middleware)

		began := time.Now()

		refuseThree(t, s)
		isRepaired.Store(true)

		ids := running.Numbered("e%d", 100) // with a pause for each, they would outlast the test's patience
		s.orders.DeliverIDs(t, ids...)

		require.Equal(t, "the events have waited", time.Since(began) >= pause, true)
		db.RequireOnce(t, ids...)
	})

	testdb.ForEachDialect(t, "costs a good event one delivery at most, and does not poison it", func(t *testing.T, db *testdb.DB) {
		s, channel := newService(t, pauseFor(t, db, time.Hour)), running.NewPubSub(t)
		s.router.AddConsumerHandler("billing", "orders", channel, s.refusedUnless("good")).
			AddMiddleware(inbox.FailuresOnly(s.poisonQueue(t)), middleware.Timeout(2*time.Second), s.Inbox.Middleware)
		running.Run(t, s.router)

		for _, id := range []string{"r1", "r2", "r3", "good"} {
			running.Publish(t, channel, "orders", message.NewMessage(id, nil))
		}

		db.RequireOnce(t, "good")
		require.Equal(t, "poison copies", len(s.sent.Topics()), 3)
	})

	testdb.ForEachDialect(t, "does not begin while other events succeed", func(t *testing.T, db *testdb.DB) {
		s := newService(t, pauseFor(t, db, time.Hour))
		s.start(t, s.refusedUnless("e"), inbox.FailuresOnly(s.poisonQueue(t)), s.Inbox.Middleware)

		for n := range 3 {
			for _, format := range []string{"a%d", "b%d", "e%d"} {
				require.Equal(t, "the answer", s.deliver(t, fmt.Sprintf(format, n)), "acked")
			}
		}

		db.RequireOnce(t, "e0", "e1", "e2")
	})
}
