package cancellations_test

import (
	"context"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestACallInAShutdown(t *testing.T) {
	t.Parallel()

	for broker, fill := range map[string]func(t *testing.T, s *service) (subscribe func() message.Subscriber){
		"rabbitmq": fillQueue,
		"mariadb":  fillTable,
		"kafka":    fillKafkaTopic,
		"redis":    fillRedisStream,
		"nats":     func(t *testing.T, s *service) func() message.Subscriber { return fillStream(t, s, nats.ManualAck()) },
	} {
		if !servers.Included(t, broker, "postgres") {
			continue
		}

		forEachMode(t, broker, func(t *testing.T, s *service) {
			s.db.SetDuration(t, "Overtime", time.Hour)
			s.db.SetDuration(t, "CloseGrace", time.Second)
			s.call, s.isLate = hangOnce, true

			subscribe := fill(t, s)
			stop := s.start(t, subscribe())
			s.awaitCall(t)
			stop()

			s.start(t, subscribe())
			require.Equal(t, "the result", s.result(t, true), right)
		})
	}
}

// Without ManualAck, nats.go acks the message at its deadline. A wrapper with two clients hides that from the refusal at the start.
func TestAFinishedHandlerCommitsIfNoRedeliveryIsCertain(t *testing.T) {
	t.Parallel()

	for name, subscribe := range map[string]func(t *testing.T, s *service) message.Subscriber{
		"a wrapped subscriber that acks by itself": func(t *testing.T, s *service) message.Subscriber {
			return struct {
				message.Subscriber

				Fallback message.Subscriber
			}{fillStream(t, s)(), running.NewBroker()}
		},
		"the last delivery of MaxDeliver": func(t *testing.T, s *service) message.Subscriber {
			return fillStream(t, s, nats.ManualAck(), nats.MaxDeliver(1))()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, wiring{policy: returnsNone})
			s.call = func(ctx context.Context, _ int32) error {
				<-ctx.Done()
				<-time.After(lateness)

				return nil
			}

			s.start(t, subscribe(t, s))
			require.Eventually(t, "the event's effect", func() bool { return s.db.Effects(t)[troubled] == 1 })
			require.Equal(t, "calls", s.calls.Load(), 1)
		})
	}
}

func fillKafkaTopic(t *testing.T, s *service) (subscribe func() message.Subscriber) {
	s.publishEvents(t, clients.KafkaPublisher(t))

	return func() message.Subscriber { return clients.KafkaSubscriber(t, s.topic, sarama.OffsetOldest) }
}

func fillRedisStream(t *testing.T, s *service) (subscribe func() message.Subscriber) {
	addr := servers.Addr(t, "redis")
	s.publishEvents(t, clients.RedisPublisher(t, addr))

	config := redisstream.SubscriberConfig{ConsumerGroup: "reminders", ClaimInterval: time.Second, MaxIdleTime: time.Second}

	return func() message.Subscriber { return clients.RedisSubscriber(t, addr, config) }
}
