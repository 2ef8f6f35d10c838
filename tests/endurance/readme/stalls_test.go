package readme

// This file has the events that could stall a service without a poison queue. Its services run in the test's process.

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The wirings of a shop. underAddHandler is another.
const (
	plain           = "on plain Watermill"
	unfiltered      = "without FailuresOnly"
	ordinary        = "with FailuresOnly(nil)"
	underSubscriber = "under Subscriber"
)

var allWirings = []string{plain, unfiltered, ordinary, underAddHandler, underSubscriber}

// nackPause is the pause of FailuresOnly(nil) after an error of the inbox.
const nackPause = 250 * time.Millisecond

// shop is a service with the handler "billing", and without a poison queue, Retry or Timeout.
type shop struct {
	t      *testing.T
	wiring string
	client client
	prefix string
	db     *testdb.DB
	log    fixture.Log // of the router and the inbox

	// Set by start.
	ib             *inbox.Inbox
	broker, events message.Publisher
	stop           func()

	running   sync.RWMutex // each delivery holds a read lock; see endWithStop
	isStopped bool

	failures running.List[time.Duration] // how long each failed delivery has taken
}

// forEachShop runs a test for each wiring on each client, such as "nats/preset".
func forEachShop(t *testing.T, clients, wirings []string, test func(t *testing.T, s *shop)) {
	t.Helper()

	if !running.Slow(t) {
		return
	}

	for _, name := range clients {
		for _, wiring := range wirings {
			t.Run(name+" "+wiring, func(t *testing.T) {
				t.Parallel()

				broker, kind, _ := strings.Cut(name, "/")
				test(t, &shop{
					t: t, wiring: wiring, prefix: "shop-" + watermill.NewShortUUID() + "-",
					client: client{Broker: broker, URL: servers.Addr(t, broker), IsPreset: kind == "preset", AckWait: patience},
					db:     testdb.OpenWithEffects(t, testdb.PQ), log: fixture.NewLog(),
				})
			})
		}
	}
}

// start runs a handler that calls work, and then writes its event's effect.
func (s *shop) start(work message.NoPublishHandlerFunc, opts ...inbox.Option) {
	defer s.client.awaitTurnToCreateQueues()()

	topic, router, repo := s.prefix+"orders", message.NewDefaultRouter(s.log), s.db.DB
	router.AddMiddleware(s.endWithStop, s.timeFailures)
	s.client.provision(s.t, topic)
	s.broker = s.newPublisher(s.client)
	s.events = s.broker

	orders, err := s.client.newSubscriber(topic)
	require.OK(s.t, err)

	if s.wiring != plain {
		s.ib = s.db.New(s.t, append(opts, inbox.WithLogger(s.log))...)
		s.events, repo = must(s.ib.Publisher("events", s.broker)), s.ib.DB()

		if s.wiring != unfiltered {
			router.AddMiddleware(inbox.FailuresOnly(nil))
		}

		router.AddMiddleware(s.ib.Middleware)
		router.AddPlugin(s.ib.Plugin)
	}

	handle := func(msg *message.Message) error {
		if err := work(msg); err != nil {
			return err
		}

		return s.db.WriteEffect(msg.Context(), repo, string(msg.Payload))
	}

	noRetry := []inbox.SubscriberOption{inbox.WithoutOrder(), inbox.WithBackoff(time.Hour, time.Hour)}

	switch s.wiring {
	case underAddHandler:
		must(s.ib.AddConsumerHandler(router, "billing", topic, orders, handle, noRetry...))
	case underSubscriber:
		router.AddConsumerHandler("billing", topic, must(s.ib.Subscriber("billing", orders, noRetry...)), handle)
	default:
		router.AddConsumerHandler("billing", topic, orders, handle)
	}

	stopRouter := running.Run(s.t, router)

	s.stop = func() {
		stopRouter()

		s.running.Lock()
		defer s.running.Unlock()

		s.isStopped = true
	}
	s.t.Cleanup(s.stop)
}

// endWithStop lets no delivery outlast stop. Router.Close does not wait for a message that arrives while it closes, as the
// redelivery of a nacked message can, and watermill-kafka's publisher must not be closed during Publish.
func (s *shop) endWithStop(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		s.running.RLock()
		defer s.running.RUnlock()

		if s.isStopped {
			return nil, context.Canceled
		}

		return h(msg)
	}
}

func (s *shop) newPublisher(c client) message.Publisher {
	publisher, err := c.newPublisher()
	running.CloseLater(s.t, publisher, err)

	return publisher
}

func (s *shop) timeFailures(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		began := time.Now()

		outputs, err := h(msg)
		if err != nil && msg.Context().Err() == nil {
			s.failures.Add(time.Since(began))
		}

		return outputs, err
	}
}

func (s *shop) order(ids ...string) {
	for _, id := range ids {
		require.OK(s.t, s.broker.Publish(s.prefix+"orders", message.NewMessage(id, []byte(id))))
	}
}

// announce only logs the error of Publish.
func (s *shop) announce(cause *message.Message, topic string, payloads ...[]byte) {
	var outputs []*message.Message
	for _, payload := range payloads {
		outputs = append(outputs, message.NewMessageWithContext(cause.Context(), watermill.NewUUID(), payload))
	}

	if err := s.events.Publish(s.prefix+topic, outputs...); err != nil {
		s.log.Error("cannot announce", err, nil)
	}
}

func (s *shop) awaitLog(text string, lines int) {
	require.EventuallyWithin(s.t, patience, "the log has "+text, func() bool { return s.log.Count(text) >= lines })
}

// handleTenOrders checks what becomes of a queue in which some events have an output that fails.
func (s *shop) handleTenOrders(failing int) {
	const remedy = "add inbox.FailuresOnly(nil) as the first middleware"

	ids := running.Numbered("order-%d", 10)
	s.order(ids...)

	switch s.wiring {
	case plain:
		s.awaitLog("cannot announce", failing)
	case unfiltered:
		s.awaitLog(remedy, failing+1) // an event has come again

		return
	case ordinary:
		s.awaitLog("Inbox saw the ack of an event", failing)
		require.Equal(s.t, "nacks", len(s.failures.All()), 0)
	default:
		s.awaitLog("Inbox could not publish the messages of a processed event", 1)
	}

	s.db.AwaitEffects(s.t, ids...)
	require.Equal(s.t, "lines with needless advice", s.log.Count(remedy), 0)

	if s.wiring != plain {
		require.Equal(s.t, "events with saved messages", s.db.Count(s.t, "inbox_outputs"), failing)
	}
}

// NServiceBus.Transport.AzureServiceBus 1048. RabbitMQ's limit is too high for a parallel test.
func TestAnOversizedOutputNeitherStopsTheQueueNorCopiesItsNeighbour(t *testing.T) {
	t.Parallel()

	small, oversized := []byte(entryID(0)), bytes.Repeat([]byte("x"), 1100_000)

	forEachShop(t, []string{"kafka/watermill", "kafka/preset", "nats/watermill", "nats/preset"}, allWirings, func(t *testing.T, s *shop) {
		s.db.SetDuration(t, "Resend", time.Hour)

		receiver := client{Broker: s.client.Broker, URL: s.client.URL, IsPreset: true}
		arrived := collect(t, receiver.keyed(), s.prefix+"invoices")

		s.start(func(msg *message.Message) error {
			switch msg.UUID {
			case "order-2":
				s.announce(msg, "invoices", oversized)
			case "order-5":
				s.announce(msg, "invoices", small, oversized)
			}

			return nil
		})
		s.handleTenOrders(2)
		s.stop()

		require.OK(t, s.broker.Publish(s.prefix+"invoices", message.NewMessage("last", small)))
		require.EventuallyWithin(t, patience, "the last message", func() bool { return slices.Contains(running.UUIDs(arrived()), "last") })

		attempts := 1
		if s.wiring == underAddHandler { // before and after the event is stored
			attempts = 2
		}

		if n := len(arrived()) - 1; n > attempts && s.wiring != unfiltered {
			t.Errorf("the small message has arrived %d times", n)
		}
	})
}

// The other clients create the topic, or drop the message without an error.
func TestAMissingTopicDoesNotStopTheQueue(t *testing.T) {
	t.Parallel()

	forEachShop(t, []string{"rabbitmq/preset", "nats/watermill"}, allWirings, func(t *testing.T, s *shop) {
		s.db.SetDuration(t, "Resend", 500*time.Millisecond) // the hold lasts twice as long

		s.start(func(msg *message.Message) error {
			if msg.UUID == "order-2" {
				s.announce(msg, "missing", msg.Payload)
			}

			return nil
		})
		s.handleTenOrders(1)

		if s.wiring == ordinary {
			arrived := collect(t, client{Broker: s.client.Broker, URL: s.client.URL, IsPreset: true}, s.prefix+"missing")
			require.EventuallyWithin(t, patience, "the saved message reaches the new topic", func() bool { return len(arrived()) > 0 })
		}
	})
}

func TestAnEventWithoutAnIDDoesNotSpin(t *testing.T) {
	t.Parallel()

	clients := []string{"rabbitmq/watermill", "rabbitmq/preset", "nats/watermill", "nats/preset"}

	forEachShop(t, clients, []string{plain, ordinary, underAddHandler, underSubscriber}, func(t *testing.T, s *shop) {
		s.start(func(*message.Message) error { return nil })

		producer := s.newPublisher(client{Broker: s.client.Broker, URL: s.client.URL})
		require.OK(t, producer.Publish(s.prefix+"orders", message.NewMessage("", []byte("order"))))

		switch s.wiring {
		case plain:
			s.db.AwaitEffects(t, "order")
		case ordinary:
			require.EventuallyWithin(t, patience, "redeliveries", func() bool { return len(s.failures.All()) >= 3 })
			require.Equal(t, "each nack follows a pause", slices.Min(s.failures.All()) >= nackPause, true)
			s.db.RequireOnce(t)
		default:
			testdb.AwaitDead(t, s.ib, 1)
			s.db.RequireOnce(t)
		}
	})
}

func TestAHandlersFailureIsNackedWithoutAPause(t *testing.T) {
	t.Parallel()

	for name, opts := range map[string][]inbox.Option{"under the inbox": nil, "excluded": {inbox.WithoutHandlers("billing")}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			forEachShop(t, []string{"rabbitmq/watermill"}, []string{ordinary}, func(t *testing.T, s *shop) {
				s.start(func(*message.Message) error {
					if slices.ContainsFunc(s.failures.All(), func(d time.Duration) bool { return d < nackPause }) {
						return nil
					}

					return errUnauthorized
				}, opts...)
				s.order("order")
				require.EventuallyWithin(t, patience, "a nack without a pause", func() bool { return s.db.Effects(t)["order"] == 1 })
			})
		})
	}
}
