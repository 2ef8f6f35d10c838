package forgetting_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// countArrivals adds a middleware that counts the deliveries.
func (s *service) countArrivals() *atomic.Int32 {
	arrived := new(atomic.Int32)

	s.middlewares = append(s.middlewares, running.Before(func(*message.Message) error {
		arrived.Add(1)

		return nil
	}))

	return arrived
}

func TestGoodEventsBehindAPauseSurviveTheStopOfAGoChannel(t *testing.T) {
	t.Parallel()

	for _, closes := range []bool{false, true} {
		name := map[bool]string{false: "at the end of Run's context", true: "in Router.Close"}[closes]

		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			db.SetMaxOpenConns(8)

			s, good := newService(t, db, onGoChannel(gochannel.Config{})), running.Numbered("good-%d", 20)
			poisoned := s.addPoisonQueue(t)
			arrived := s.countArrivals()

			stop := s.start(t, func(msg *message.Message) error {
				if strings.HasPrefix(msg.UUID, "good") {
					return s.Write(msg.Context(), msg.UUID)
				}

				return s.chargeWithoutContext(msg)
			})

			s.publish(t, "r1", "r2", "r3")
			require.Eventually(t, "three refusals", func() bool { return len(poisoned()) == 3 })
			s.publish(t, good...)
			require.Eventually(t, "the good events wait", func() bool { return int(arrived.Load()) == 3+len(good) })

			if closes {
				require.OK(t, s.router.Close())
			}

			stop()
			db.RequireOnce(t, good...)
		})
	}
}

func TestOneAtATimeFinishesTheBacklogOfAGoChannelInAStop(t *testing.T) {
	t.Parallel()

	plain := onGoChannel(gochannel.Config{})

	for name, connect := range map[string]client{"bare": plain, "wrapped": wrapped(plain)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			db, ids := testdb.OpenWithEffects(t, testdb.Default()), running.Numbered("e%d", 100)
			db.SetDuration(t, "Resend", time.Hour)

			s, release := newService(t, db, connect), make(chan struct{})

			events := fixture.NewPublisher(t, s.Inbox, "events", s.pub)

			// A stop drops the messages that have not left the GoChannel.
			var taken atomic.Int32

			s.router.AddSubscriberDecorators(message.MessageTransformSubscriberDecorator(func(msg *message.Message) {
				if strings.HasPrefix(msg.UUID, "paid") {
					taken.Add(1)
				}
			}), inbox.OneAtATime)

			s.router.AddConsumerHandler("shipping", "paid", s.sub, s.charge)
			s.middlewares = append(s.middlewares, running.Before(func(msg *message.Message) error {
				if strings.HasPrefix(msg.UUID, "paid") {
					<-release
				}

				return nil
			}))

			stop := s.start(t, func(msg *message.Message) error {
				return events.Publish("paid", message.NewMessageWithContext(msg.Context(), "paid "+msg.UUID, nil))
			})
			s.publish(t, ids...)
			require.Eventually(t, "the backlog is read", func() bool { return int(taken.Load()) == len(ids) })

			close(release)
			stop()
			db.RequireOnce(t, running.Numbered("paid e%d", len(ids))...)
		})
	}
}
