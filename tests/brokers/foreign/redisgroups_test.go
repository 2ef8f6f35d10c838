package foreign_test

// These tests follow "Redis Streams" in docs/other-brokers.md.

import (
	"strconv"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// stream is a Redis stream, and the database of its handler.
type stream struct {
	t     *testing.T
	db    *testdb.DB
	topic string
	pub   message.Publisher
}

func newStream(t *testing.T) stream {
	t.Helper()

	pub := clients.RedisPublisher(t, servers.Addr(t, "redis"))

	return stream{t, testdb.OpenWithEffects(t, testdb.PQ), clients.NewName(), pub}
}

func (r stream) publish(id string) { running.Publish(r.t, r.pub, r.topic, message.NewMessage(id, nil)) }

// start runs a process on a pool, and returns once that process has handled the event ready.
func (r stream) start(pool *testdb.DB, config redisstream.SubscriberConfig, ready string) (log fixture.Log, stop func()) {
	r.t.Helper()

	config.ClaimInterval, config.MaxIdleTime = 100*time.Millisecond, time.Second

	sub := clients.RedisSubscriber(r.t, servers.Addr(r.t, "redis"), config)

	s, router := fixture.New(r.t, pool), running.NewRouter(r.t)
	router.AddMiddleware(inbox.FailuresOnly(nil), s.Inbox.Middleware)
	router.AddConsumerHandler("billing", r.topic, sub, func(msg *message.Message) error { return s.Write(msg.Context(), msg.UUID) })
	stop = running.Run(r.t, router)

	await(r.t, "the subscription", func() bool { // without a group, it may begin after the first copies
		r.publish(ready)

		return r.db.Effects(r.t)[ready] > 0
	})

	return s.Log, stop
}

func TestARestartOnRedisInADatabaseOutage(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		group string
		want  []string
	}{
		"keeps a held message with a group": {"shop", []string{"first", "held", "last"}},
		"loses it without a group":          {"", []string{"first", "last"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			r, config := newStream(t), redisstream.SubscriberConfig{ConsumerGroup: c.group}
			pool, line := r.db.ThroughWire(t)
			pool.SetDuration(t, "Grace", 100*time.Millisecond)

			log, stop := r.start(pool, config, "first")
			plugIn := line.Unplug()
			r.publish("held")
			await(t, "the outage", func() bool { return log.Count("database-outage") > 0 })
			stop()
			plugIn()

			r.start(r.db, config, "last")
			r.db.AwaitEffects(t, c.want...)
		})
	}
}

func TestANewGroupOnRedis(t *testing.T) {
	t.Parallel()

	for oldestID, want := range map[string][]string{"": {"old", "new"}, "$": {"new"}} {
		t.Run("with OldestId "+strconv.Quote(oldestID), func(t *testing.T) {
			t.Parallel()

			r := newStream(t)
			r.publish("old")
			r.start(r.db, redisstream.SubscriberConfig{ConsumerGroup: "shop", OldestId: oldestID}, "new")
			r.db.RequireOnce(t, want...)
		})
	}
}
