package remedies_test

import (
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAServiceOnAGoChannel(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:    "a stop after a burst",
		page:    "docs/rare-cases.md",
		quotes:  []string{"Set `BlockPublishUntilSubscriberAck`, and stop the web server before the router."},
		run:     stopAfterABurst,
		problem: "all chains are complete: false",
		want:    "all chains are complete: true",
	}, {
		name:    "a request's transaction on SQLite",
		page:    "docs/rare-cases.md",
		quotes:  []string{"Publish after that transaction's commit."},
		engines: []testdb.Engine{testdb.SQLite},
		run:     publishFromARequestsTransaction,
		problem: "Publish returns: false",
		want:    "Publish returns: true",
	}, {
		name:    "a request's transaction on a server",
		page:    "docs/rare-cases.md",
		quotes:  []string{"if the handler needs one of its locks"},
		engines: []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:     publishFromARequestsTransaction,
		problem: "Publish returns: false",
		want:    "Publish returns: true",
	}, {
		name:    "a handler that publishes to its own topic",
		page:    "docs/rare-cases.md",
		quotes:  []string{"Such a service needs a broker, so leave the setting off."},
		run:     topicCycle{"orders"}.run,
		problem: "Publish returns: false",
		want:    "Publish returns: true",
	}, {
		name:    "a saga",
		page:    "docs/rare-cases.md",
		quotes:  []string{"whose message leads back to an earlier topic"},
		run:     topicCycle{"orders", "events"}.run,
		problem: "Publish returns: false",
		want:    "Publish returns: true",
	}, {
		name:    "publishing only when the router runs",
		page:    "docs/rare-cases.md",
		quotes:  []string{"only after `<-router.Running()`"},
		run:     publishAtTheStart,
		problem: "map[]",
		want:    "map[0:1]",
	}, {
		name:    "a broker for the messages of Subscriber",
		page:    "docs/rare-cases.md",
		quotes:  []string{"**a stop can lose their messages despite the setting**. Publish these messages to a broker."},
		run:     stopBehindStoredMessages{}.run,
		problem: "messages are lost: true",
		want:    "messages are lost: false",
	}, {
		name:    "a broker for the messages of AddHandler's retries",
		page:    "docs/rare-cases.md",
		quotes:  []string{"or for a retry under `AddHandler`"},
		run:     stopBehindStoredMessages{isRetry: true}.run,
		problem: "messages are lost: true",
		want:    "messages are lost: false",
	}})

	follow(t, []remedy{{
		name:    "a handler that keeps failing",
		page:    "docs/rare-cases.md",
		quotes:  []string{"Add a poison queue, which ends that wait."},
		run:     publishToAFailingHandler,
		problem: "Publish returns: false",
		want:    "Publish returns: true",
	}})
}

// hangs is how long a test waits for something that the manual says never happens.
const hangs = time.Second

// openOnGoChannel returns the GoChannel, and the inbox's publisher for it.
func (s *shop) openOnGoChannel(blocks bool) (*gochannel.GoChannel, message.Publisher) {
	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: blocks}, nil)

	s.open()

	events, err := s.ib.Publisher("channel", channel)
	require.OK(s.t, err)

	return channel, events
}

// stopAfterABurst has requests that each start a chain of three handlers.
func stopAfterABurst(t *testing.T, s *shop) string {
	const burst = 20

	channel, events := s.openOnGoChannel(s.follows)

	for topic, next := range map[string]string{"placed": "paid", "paid": "shipped", "shipped": ""} {
		s.router.AddConsumerHandler(topic, topic, channel, func(msg *message.Message) error {
			<-time.After(20 * time.Millisecond)

			err := s.write(msg.Context(), topic+" "+string(msg.Payload))
			if err != nil || next == "" {
				return err
			}

			return events.Publish(next, message.NewMessageWithContext(msg.Context(), watermill.NewULID(), msg.Payload))
		})
	}

	stop := s.run()
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if err := events.Publish("placed", message.NewMessage(watermill.NewULID(), []byte(r.URL.Path))); err != nil {
			t.Error(err)
		}
	}))

	require.OK(t, running.Concurrently(burst, func(i int) error {
		response, err := server.Client().Get(fmt.Sprint(server.URL, "/", i))
		if err != nil {
			return err
		}

		return response.Body.Close()
	}))
	server.Close()
	stop()

	return fmt.Sprint("all chains are complete: ", len(s.db.Effects(t)) == 3*burst)
}

// publishOrder reports whether Publish returns. A service that ignores the advice is expected to hang, and ended waits for
// the end of that hang.
func (s *shop) publishOrder(events message.Publisher) (result string, ended func()) {
	published := make(chan error, 1)

	go func() { published <- events.Publish("orders", newOrder(0)) }()

	limit := hangs
	if s.follows {
		limit = require.Patience
	}

	select {
	case err := <-published:
		require.OK(s.t, err)

		return "Publish returns: true", func() {}
	case <-time.After(limit):
		return "Publish returns: false", func() { require.OK(s.t, require.Await(s.t, "the end of Publish", published)) }
	}
}

func publishFromARequestsTransaction(t *testing.T, s *shop) (result string) {
	const blocks = true

	deposit := "UPDATE " + s.createLayersAccounts() + " SET balance = balance + 1 WHERE id = 1"

	channel, events := s.openOnGoChannel(blocks)
	s.router.AddConsumerHandler("billing", "orders", channel, func(msg *message.Message) error {
		_, err := s.repo.ExecContext(msg.Context(), deposit)

		return err
	})
	s.run()

	var ended func()

	require.OK(t, s.inLayersTx(t.Context(), nil, func(tx *sql.Tx) error {
		_, err := tx.Exec(deposit)

		if !s.follows {
			result, ended = s.publishOrder(events)
		}

		return err
	}))

	if s.follows {
		result, ended = s.publishOrder(events)
	}

	ended()

	return result
}

// topicCycle has a handler for each topic, which passes order 0 on. The last handler sends order 1 to the first topic.
type topicCycle []string

func (topics topicCycle) run(t *testing.T, s *shop) string {
	channel, events := s.openOnGoChannel(!s.follows)

	for i, topic := range topics {
		s.router.AddConsumerHandler(topic, topic, channel, func(msg *message.Message) error {
			if numberOf(msg) > 0 {
				return s.charge(msg)
			}

			next := newOrder((i + 1) / len(topics))
			next.SetContext(msg.Context())

			return events.Publish(topics[(i+1)%len(topics)], next)
		})
	}

	s.run()

	result, ended := s.publishOrder(events)
	if s.follows {
		s.db.AwaitEffects(t, "1")
	}

	require.OK(t, channel.Close())
	ended()

	return result
}

func publishToAFailingHandler(t *testing.T, s *shop) string {
	const blocks = true

	s.isOrdinary = !s.follows

	channel, events := s.openOnGoChannel(blocks)
	s.router.AddConsumerHandler("billing", "orders", channel, func(*message.Message) error { return errBadOrder })
	s.run()

	result, ended := s.publishOrder(events)

	require.OK(t, channel.Close())
	ended()

	return result
}

// publishAtTheStart has a careless request that arrives while the router still runs its plugins.
func publishAtTheStart(t *testing.T, s *shop) string {
	const blocks = true

	channel, events := s.openOnGoChannel(blocks)
	s.router.AddConsumerHandler("billing", "orders", channel, s.charge)

	if !s.follows {
		s.router.AddPlugin(func(*message.Router) error { return events.Publish("orders", newOrder(0)) })
	}

	stop := s.run()

	if s.follows {
		running.Publish(t, events, "orders", newOrder(0))
	}

	stop()

	return fmt.Sprint(s.db.Effects(t))
}

// stopBehindStoredMessages stops a service while the messages of its first handler wait for its second handler.
type stopBehindStoredMessages struct{ isRetry bool }

func (c stopBehindStoredMessages) run(t *testing.T, s *shop) string {
	var (
		isShipping atomic.Bool
		shipped    atomic.Int32
	)

	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)

	s.openForSlowHandler(inbox.WithoutHandlers("shipping"))

	events := s.events
	if !s.follows {
		var err error

		events, err = s.ib.Publisher("channel", channel)
		require.OK(t, err)
	}

	bill := func(msg *message.Message) error {
		paid := message.NewMessageWithContext(msg.Context(), watermill.NewULID(), nil)

		return errors.Join(s.charge(msg), events.Publish("paid", paid), s.failOnce(msg))
	}

	s.router.AddConsumerHandler("shipping", "paid", channel, func(msg *message.Message) error {
		isShipping.Store(true)
		<-msg.Context().Done() // it is busy until the stop
		shipped.Add(1)

		return nil
	})

	if c.isRetry {
		require.OK(t, errorOf(s.ib.AddConsumerHandler(s.router, "billing", "orders", s.source, bill, s.retryOptions(inbox.WithoutOrder())...)))
	} else {
		s.addSlowHandler(bill).AddMiddleware(s.ib.Middleware)
	}

	stop := s.run()

	for number := range wave {
		s.deliver(newOrder(number))
	}

	s.db.AwaitEffects(t, "0", "1", "2", "3")
	require.Eventually(t, "the messages", func() bool { return isShipping.Load() || s.broker.distinct("paid") == wave })
	stop()

	saved := fixture.CountWaiting(t, s.db)

	return fmt.Sprint("messages are lost: ", int(shipped.Load())+saved+s.broker.distinct("paid") < wave)
}
