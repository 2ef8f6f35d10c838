package foreign_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// redisStream is a stream that is read with the configuration of docs/other-brokers.md.
type redisStream struct {
	*topic
	client *redis.Client
}

func openRedis(t *testing.T) redisStream {
	t.Helper()

	client := redis.NewClient(&redis.Options{Addr: servers.Addr(t, "redis")})
	t.Cleanup(func() { mustClose(t, client) })

	return redisStream{client: client, topic: &topic{
		name: clients.NewName(),
		publisher: func(log watermill.LoggerAdapter) (message.Publisher, error) {
			return redisstream.NewPublisher(redisstream.PublisherConfig{Client: redis.NewClient(client.Options())}, log)
		},
		subscriber: func(group string, log watermill.LoggerAdapter) (message.Subscriber, error) {
			config := redisConfig(redis.NewClient(client.Options()), group)
			config.NackResendSleep = 20 * time.Millisecond
			config.DisableIndefiniteInitialBlock = true // or a goroutine outlives the subscriber

			return redisstream.NewSubscriber(config, log)
		},
	}}
}

// add adds an entry, as any producer can.
func (r redisStream) add(t *testing.T, fields ...string) {
	t.Helper()

	require.OK(t, r.client.XAdd(t.Context(), &redis.XAddArgs{Stream: r.name, Values: fields}).Err())
}

func TestRedisEntriesOfOtherProducersAreEventsWithTheIdsOfTheServer(t *testing.T) {
	t.Parallel()

	on := openRedis(t)
	s := newRecordingConsumer(t, nil)

	on.add(t, "payload", "a", "tenant", "acme")
	on.add(t, "payload", "b")
	on.add(t, "payload", "c", "event_id", "order-7-paid")
	on.add(t, "payload", "c", "event_id", "order-7-paid")

	s.start(t, on.topic, "billing", deliverTwice())
	s.await(t, 3, 4)
	s.db.RequireOnce(t, "a", "b", "c")

	got := receive(t, "the first event", s.seen)
	if first, err := on.client.XRange(t.Context(), on.name, "-", "+").Result(); err != nil || got.event.ID != first[0].ID {
		t.Errorf("the event's id is %q, and the entries are %v, %v", got.event.ID, first, err)
	}

	require.Equal(t, "the tenant", got.msg.Metadata.Get("tenant"), "acme")
}

func TestRedisMessagesOfWatermillKeepTheirUUID(t *testing.T) {
	t.Parallel()

	on := openRedis(t)
	s := newRecordingConsumer(t, nil)

	msg := message.NewMessage(watermill.NewUUID(), message.Payload("a"))
	msg.Metadata.Set("tenant", "acme")

	on.publish(t, msg, msg)

	s.start(t, on.topic, "billing")
	s.await(t, 1, 1)

	if got := receive(t, "a message", s.seen); !got.msg.Equals(msg) || got.event.ID != msg.UUID {
		t.Errorf("got %+v %q %q", got.event, got.msg.UUID, got.msg.Metadata)
	}
}

// Redis hands a message to another consumer after MaxIdleTime, while the first one still works on it.
func TestRedisMessageThatAnotherConsumerClaimsMeanwhileHasOneEffect(t *testing.T) {
	t.Parallel()

	on := openRedis(t)
	subscribers := 0
	on.subscriber = func(group string, log watermill.LoggerAdapter) (message.Subscriber, error) {
		config := redisConfig(redis.NewClient(on.client.Options()), group)
		config.DisableIndefiniteInitialBlock = true
		config.MaxIdleTime = 300 * time.Millisecond
		config.ClaimInterval = 50 * time.Millisecond

		if subscribers++; subscribers == 1 {
			config.ClaimInterval = time.Hour // so that it does not claim its own
		}

		return redisstream.NewSubscriber(config, log)
	}

	s := newRecordingConsumer(t, nil)
	working, claimed := make(chan struct{}, 10), make(chan struct{}, 10)
	s.fail = func(*message.Message) error {
		working <- struct{}{}
		receive(t, "the message at the other consumer", claimed)

		return nil
	}

	on.add(t, "payload", "a")
	s.start(t, on.topic, "billing")
	receive(t, "the first delivery", working)

	s.start(t, on.topic, "billing", running.Before(func(*message.Message) error {
		claimed <- struct{}{}

		return nil
	}))

	await(t, "the end of both", func() bool { return s.processed.Load() > 0 && s.duplicates.Load() > 0 })
	s.db.RequireOnce(t, "a")
}
