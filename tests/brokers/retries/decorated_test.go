package retries_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// storeDecorated runs a handler behind a Subscriber, with a decorator around the preset.
func storeDecorated(t *testing.T, s *fixture.Service, preset message.Subscriber, topic string) {
	t.Helper()

	decorated, err := message.MessageTransformSubscriberDecorator(func(*message.Message) {})(preset)
	require.OK(t, err)

	stored, err := s.Inbox.Subscriber("billing", decorated)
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
	running.CloseLater(t, line, err)

	preset := clients.Preset{Broker: "nats", URL: "nats://" + line.Addr(), Logger: watermill.NopLogger{}}.Subscriber(t, "billing")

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
