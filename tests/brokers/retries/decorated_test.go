package retries_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	natsgo "github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/brokers/nats"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// patientNATS lets a preset connect on a busy machine, where the client's 2 s can pass before the process runs again.
var patientNATS = nats.WithClientConfig(func(o *natsgo.Options) { o.Timeout = require.Patience })

// storeDecorated runs a handler behind a Subscriber, with a decorator around the preset.
func storeDecorated(t *testing.T, s *fixture.Service, preset message.Subscriber, topic string, opts ...inbox.SubscriberOption) {
	t.Helper()

	decorated, err := message.MessageTransformSubscriberDecorator(func(*message.Message) {})(preset)
	require.OK(t, err)

	stored, err := s.Inbox.Subscriber("billing", decorated, opts...)
	require.OK(t, err)

	router := running.NewRouter(t)
	router.AddMiddleware(s.Inbox.Middleware)
	router.AddPlugin(s.Inbox.Plugin)
	router.AddConsumerHandler("billing", topic, stored, func(msg *message.Message) error { return s.Write(msg.Context(), msg.UUID) })
	running.Run(t, router)
}

func TestHealthSeesAPresetBehindADecorator(t *testing.T) {
	t.Parallel()

	line, err := wire.New(strings.TrimPrefix(servers.Addr(t, "nats"), "nats://"))
	require.OK(t, err)
	t.Cleanup(func() { require.OK(t, line.Close()) })

	preset, err := nats.NewDurableSubscriber("nats://"+line.Addr(), "billing", patientNATS, nats.WithLogger(watermill.NopLogger{}))
	require.OK(t, err)

	db := testdb.OpenWithEffects(t, testdb.Default())
	db.SetDuration(t, "Heartbeat", 100*time.Millisecond)

	s := fixture.New(t, db)
	storeDecorated(t, s, preset, watermill.NewShortUUID())

	awaitState := func(want string) {
		require.Eventually(t, "the state "+want, func() bool {
			health, err := s.Inbox.Health(t.Context(), 0)
			require.OK(t, err)

			return len(health.Consumers) == 1 && string(health.Consumers[0].State) == want
		})
	}

	awaitState("healthy")

	plugIn := line.Unplug()

	awaitState("unready")
	plugIn()
	awaitState("healthy")
}

func TestASubscriberWarnsOfAnIgnoredOrderingKey(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		server   string
		opts     []inbox.SubscriberOption
		warnings int
	}{
		"that the user has chosen":    {"nats", nil, 1},
		"not with a key of its own":   {"nats", []inbox.SubscriberOption{inbox.WithOrderingKey(customerOf)}, 0},
		"not with WithoutOrder":       {"nats", []inbox.SubscriberOption{inbox.WithoutOrder()}, 0},
		"not for Kafka's record keys": {"kafka", nil, 0},
	} {
		if !servers.Included(t, c.server) {
			continue
		}

		t.Run(name, func(t *testing.T) {
			t.Parallel()

			topic := watermill.NewShortUUID()
			db := testdb.OpenWithEffects(t, testdb.Default())
			preset, publisher := connectKeyed(t, c.server, topic)
			s := fixture.New(t, db)
			storeDecorated(t, s, preset, topic, c.opts...)

			for _, id := range []string{"e1", "e2"} {
				msg := message.NewMessage(id, nil)
				msg.Metadata.Set(kafka.MetadataRecordKey, "ann")
				require.OK(t, publisher.Publish(topic, msg))
			}

			require.Eventually(t, "both events", func() bool { return len(db.Effects(t)) == 2 })
			require.Equal(t, "warnings", s.Log.Count("without their preset's ordering key"), c.warnings)
		})
	}
}
