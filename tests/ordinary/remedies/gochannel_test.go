package remedies_test

import (
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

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
		name:    "a handler that publishes to its own topic",
		page:    "docs/rare-cases.md",
		quotes:  []string{"Such a handler needs a broker."},
		run:     publishToTheOwnTopic,
		problem: "the event is acked: false",
		want:    "the event is acked: true",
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

// happens reports whether done gets ready. A service that ignores the advice is expected to hang.
func (s *shop) happens(done <-chan struct{}) bool {
	limit := hangs
	if s.follows {
		limit = require.Patience
	}

	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}

func publishFromARequestsTransaction(t *testing.T, s *shop) string {
	const blocks = true

	channel, events := s.openOnGoChannel(blocks)
	s.router.AddConsumerHandler("billing", "orders", channel, s.charge)
	s.run()

	var (
		published = make(chan struct{})
		returns   bool
	)

	publish := func() {
		go func() {
			defer close(published)

			if err := events.Publish("orders", newOrder(0)); err != nil {
				t.Error(err)
			}
		}()

		returns = s.happens(published)
	}

	require.OK(t, s.inLayersTx(t.Context(), nil, func(tx *sql.Tx) error {
		if !s.follows {
			defer publish()
		}

		return s.pool.WriteEffect(t.Context(), tx, "request")
	}))

	if s.follows {
		publish()
	}

	require.Await(t, "the end of Publish", published)

	return fmt.Sprint("Publish returns: ", returns)
}

func publishToTheOwnTopic(t *testing.T, s *shop) string {
	const blocks = true

	channel, events := s.openOnGoChannel(blocks)

	var source message.Subscriber = channel
	if s.follows {
		source, events = s.source, s.events
	}

	s.router.AddConsumerHandler("billing", "orders", source, func(msg *message.Message) error {
		if numberOf(msg) > 0 {
			return nil
		}

		next := newOrder(1)
		next.SetContext(msg.Context())

		return errors.Join(s.charge(msg), events.Publish("orders", next))
	})
	s.run()

	acked := make(chan struct{})

	go func() {
		defer close(acked)

		if s.follows {
			s.deliverOnce(newOrder(0))
		} else if err := channel.Publish("orders", newOrder(0)); err != nil {
			t.Error(err)
		}
	}()

	isAcked := s.happens(acked)

	require.OK(t, channel.Close()) // ends the hang
	require.Await(t, "the end of the delivery", acked)

	return fmt.Sprint("the event is acked: ", isAcked)
}
