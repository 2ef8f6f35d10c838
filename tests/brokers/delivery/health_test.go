//go:build linux && !sharedservers

package delivery

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The middleware sees neither the subscriber nor the router, and after a restart not even the consumer's name.
func TestHealthUnderTheMiddlewareAlone(t *testing.T) {
	t.Parallel()

	for _, b := range []*broker{rabbitMQ, kafkaBroker, natsJetStream} {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()

			server, topic := process.StartServer(t, b.server), "health_"+b.server
			db := testdb.Open(t, testdb.PQ)
			db.SetTiming(t, func(d *timing.Durations) { d.Heartbeat = 100 * time.Millisecond })

			operator := db.New(t)
			awaitHealth := func(want string) {
				t.Helper()
				await(t, "the state "+want, func() bool {
					health, err := operator.Health(t.Context(), 0)
					require.OK(t, err)

					return len(health.Consumers) == 1 && want ==
						fmt.Sprint(health.Consumers[0].Consumer, " ", health.Consumers[0].State, ", alarm: ", health.Consumers[0].Alarm)
				})
			}

			start := func(events ...*message.Message) (stopRouter, stopUpkeep func()) {
				ib, router := db.New(t, inbox.WithLogger(running.Log(t))), running.NewRouter(t)
				preset := clients.Preset{Broker: b.server, URL: server.Addr()}

				pub, err := preset.NewPublisher()
				require.OK(t, err)

				sub, err := preset.NewSubscriber("billing")
				require.OK(t, err)

				router.AddMiddleware(ib.Middleware)
				router.AddConsumerHandler("billing", topic, sub, func(*message.Message) error { return nil })
				stopRouter = running.Run(t, router)

				require.OK(t, pub.Publish(topic, events...))
				mustClose(t, pub)

				ctx, cancel := context.WithCancel(t.Context())
				ended := make(chan error, 1)

				go func() { ended <- ib.Run(ctx) }()

				return stopRouter, func() {
					cancel()
					require.OK(t, <-ended)
				}
			}

			stopRouter, stopUpkeep := start(newMessage("e1"))

			awaitHealth("billing healthy, alarm: false")
			stopRouter()
			awaitHealth("billing unready, alarm: true")
			stopUpkeep()
			awaitHealth("billing down, alarm: true")

			_, stopUpkeep = start()
			defer stopUpkeep()

			awaitHealth("billing healthy, alarm: false")
			require.OK(t, server.Stop(t.Context()))
			awaitHealth("billing unready, alarm: true")
			require.OK(t, server.Start(t.Context()))
			awaitHealth("billing healthy, alarm: false")
		})
	}
}
