package prefetch_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// onEachWire runs a test with each broker's preset publisher behind a wire. The publisher has already reached its topic,
// and arrived returns the topic's messages.
func onEachWire(t *testing.T, test func(t *testing.T, p *preset, pub message.Publisher, line *wire.Wire, arrived func() []*message.Message)) {
	t.Helper()

	for _, broker := range []string{"kafka", "rabbitmq", "nats"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()

			line, err := wire.New(hostOf(servers.Addr(t, broker)))
			running.CloseLater(t, line, err)

			direct, p := directPreset(t, broker), newPreset(t, broker, wire.Dialer(line.Addr()))
			arrived := running.Collect(t, direct.subscriber(t, "mailer"), p.topic)

			pub, err := p.NewPublisher()
			require.OK(t, err)
			require.OK(t, pub.Publish(p.topic, keyedMessages("first")...))
			require.Eventually(t, "the first message", func() bool { return len(arrived()) == 1 })

			test(t, p, pub, line, arrived)
		})
	}
}

func TestAPresetsCloseAwaitsAConfirmation(t *testing.T) {
	t.Parallel()
	onEachWire(t, func(t *testing.T, p *preset, pub message.Publisher, line *wire.Wire, arrived func() []*message.Message) {
		line.Delay(200 * time.Millisecond)

		published := running.Go(func() error { return pub.Publish(p.topic, keyedMessages("second")...) })

		require.Eventually(t, "the broker has the message", func() bool { return len(arrived()) == 2 })
		require.OK(t, pub.Close())
		require.OK(t, require.Await(t, "the result of Publish", published))
	})
}

func TestNoPublishWaitsForCloseBesideASilentBroker(t *testing.T) {
	t.Parallel()
	onEachWire(t, func(t *testing.T, p *preset, pub message.Publisher, line *wire.Wire, arrived func() []*message.Message) {
		var (
			calls   sync.WaitGroup
			refused atomic.Bool
		)

		publish := func() {
			if err := pub.Publish(p.topic, keyedMessages("later")...); err != nil && strings.Contains(err.Error(), "closed") {
				refused.Store(true)
			}
		}

		line.Delay(200 * time.Millisecond)
		calls.Go(publish)
		require.Eventually(t, "the broker has the message", func() bool { return len(arrived()) == 2 })
		line.Hush()

		closed := running.Go(pub.Close)

		// Kafka's running call lasts for longer than this wait. A call that begins before Close also hangs, so this keeps calling.
		require.EventuallyWithin(t, 20*time.Second, "a call is refused", func() bool {
			calls.Go(publish)

			return refused.Load()
		})

		line.Delay(0)
		line.Speak()
		require.OK(t, require.Await(t, "the end of Close", closed))
		calls.Wait()
	})
}

// The router closes the handlers' shared publisher as soon as the idle handler stops, while the other handler is busy.
func TestCleanStopsInABacklogRepeatNoOutput(t *testing.T) {
	t.Parallel()

	const stops, perStop = 20, 60

	for _, broker := range []string{"kafka", "rabbitmq", "nats"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()

			db, p := testdb.OpenWithEffects(t, testdb.PGX), directPreset(t, broker)
			db.SetMaxOpenConns(20)
			db.SetDuration(t, "Publish", require.Patience) // a busy machine can stall for longer than a duplicate waits

			invoices, feeder := p.topic+"-invoices", p.Publisher(t)
			arrived := running.Collect(t, p.subscriber(t, "mailer"), invoices)

			require.OK(t, p.subscriber(t, "billing").SubscribeInitialize(p.topic))

			var orders []string

			for range stops {
				handled := len(db.Effects(t))

				// Each stop finds a backlog, however many events the previous instance has handled.
				for len(orders) < handled+perStop {
					orders = append(orders, fmt.Sprint("order-", len(orders)))
					require.OK(t, feeder.Publish(p.topic, message.NewMessage(orders[len(orders)-1], nil)))
				}

				stop := startInvoicing(t, db, p, invoices)
				require.Eventually(t, "some events are handled", func() bool { return len(db.Effects(t)) > handled })
				stop()
			}

			stop := startInvoicing(t, db, p, invoices)
			db.AwaitEffects(t, orders...)
			require.Eventually(t, "all outputs are published", func() bool { return db.Count(t, "inbox_outputs") == 0 })
			stop()

			require.OK(t, feeder.Publish(invoices, keyedMessages("last")...)) // follows all copies
			require.Eventually(t, "all outputs arrive", func() bool { return countDistinct(arrived()) > len(orders) })
			require.Equal(t, "repeated outputs", len(arrived())-countDistinct(arrived()), 0)
		})
	}
}

func countDistinct(messages []*message.Message) int {
	return len(slices.Compact(slices.Sorted(slices.Values(running.UUIDs(messages)))))
}

// startInvoicing starts an instance of the README's service, whose two handlers return messages to one publisher.
func startInvoicing(t *testing.T, db *testdb.DB, p *preset, invoices string) (stop func()) {
	t.Helper()

	s, router := fixture.New(t, db, inbox.WithTxTimeout(require.Patience)), running.NewRouter(t)

	events := fixture.NewPublisher(t, s.Inbox, "events", p.Publisher(t))

	invoice := func(msg *message.Message) ([]*message.Message, error) {
		return keyedMessages("invoice of " + msg.UUID), s.Write(msg.Context(), msg.UUID)
	}

	router.AddMiddleware(inbox.FailuresOnly(nil), s.Inbox.Middleware)
	router.AddPlugin(s.Inbox.Plugin)
	router.AddHandler("billing", p.topic, p.subscriber(t, "billing"), invoices, events, invoice)
	router.AddHandler("corrections", "corrections", running.NewBroker(), invoices, events, invoice)

	return running.Run(t, router)
}
