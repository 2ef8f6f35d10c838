package remedies_test

import (
	"context"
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
		name:     "a request's transaction on SQLite",
		sections: []string{"docs/shutdown.md#a-gochannel-in-a-shutdown"},
		engines:  []testdb.Engine{testdb.SQLite},
		run:      publishFromARequestsTransaction,
		problem:  "Publish returns: false",
		want:     "Publish returns: true",
	}, {
		name:     "a request's transaction on a server",
		sections: []string{"docs/shutdown.md#a-gochannel-in-a-shutdown"},
		engines:  []testdb.Engine{testdb.PQ, testdb.MySQL},
		run:      publishFromARequestsTransaction,
		problem:  "Publish returns: false",
		want:     "Publish returns: true",
	}, {
		name:     "publishing only when the router runs",
		sections: []string{"docs/shutdown.md#a-gochannel-in-a-shutdown"},
		run:      publishAtTheStart,
		problem:  "map[]",
		want:     "map[0:1]",
	}, {
		name:     "the messages of Subscriber",
		sections: []string{"docs/shutdown.md#outputs-in-a-shutdown"},
		run:      stopBehindStoredMessages{}.run,
		want:     "messages are lost: false",
	}, {
		name:     "the messages of AddHandler's retries",
		sections: []string{"docs/shutdown.md#a-gochannel-in-a-shutdown"},
		run:      stopBehindStoredMessages{isRetry: true}.run,
		want:     "messages are lost: false",
	}, {
		name:     "in an outage",
		sections: []string{"docs/shutdown.md#a-gochannel-in-a-shutdown"},
		run:      requestInAnOutage,
		want:     "the stop hangs: true, effects: map[0:1], 0 poisoned",
	}})
}

// hangs is how long a test waits for something that the manual says never happens.
const hangs = time.Second

var blocking = gochannel.Config{BlockPublishUntilSubscriberAck: true}

// openOn returns a GoChannel, and the inbox's publisher for it.
func (s *shop) openOn(config gochannel.Config) (*gochannel.GoChannel, message.Publisher) {
	channel := gochannel.NewGoChannel(config, nil)

	s.open()

	return channel, fixture.NewPublisher(s.t, s.ib, "channel", channel)
}

// publishOrder reports whether Publish returns. A service that ignores the advice is expected to hang, and ended waits for
// the end of that hang.
func (s *shop) publishOrder(events message.Publisher) (result string, ended func()) {
	published := running.Go(func() error { return events.Publish("orders", newOrder(0)) })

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
	deposit := "UPDATE " + s.createLayersAccounts() + " SET balance = balance + 1 WHERE id = 1"

	channel, events := s.openOn(blocking)
	s.router.AddConsumerHandler("billing", "orders", channel, func(msg *message.Message) error {
		return s.exec(msg.Context(), deposit)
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

// publishAtTheStart has a careless request that arrives while the router still runs its plugins.
func publishAtTheStart(t *testing.T, s *shop) string {
	channel, events := s.openOn(blocking)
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

	channel := gochannel.NewGoChannel(blocking, nil)

	s.expected = []string{"unpublished-outputs"}
	s.openForSlowHandler(inbox.WithoutHandlers("shipping"))

	events := fixture.NewPublisher(s.t, s.ib, "channel", channel)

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
		s.addRetried(bill, s.retryOptions(inbox.WithoutOrder())...)
	} else {
		s.addSlowHandler(bill).AddMiddleware(s.ib.Middleware)
	}

	stop := s.run()
	s.deliverInTurn(newOrders(wave)...)
	s.db.AwaitEffects(t, "0", "1", "2", "3")
	require.Eventually(t, "the messages", isShipping.Load)
	stop()

	saved := fixture.CountWaiting(t, s.db)

	return fmt.Sprint("messages are lost: ", int(shipped.Load())+saved < wave)
}

// requestInAnOutage stops the web server before the router.
func requestInAnOutage(t *testing.T, s *shop) string {
	channel, events := s.openOn(blocking)
	s.router.AddConsumerHandler("billing", "orders", channel, s.charge)
	s.run()

	arrived := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		close(arrived)

		if err := events.Publish("orders", newOrder(0)); err != nil {
			t.Error(err)
		}
	}))
	defer server.Close()

	plugIn := s.outage.unplug()
	answered := running.Go(func() error {
		response, err := server.Client().Get(server.URL)
		if err == nil {
			err = response.Body.Close()
		}

		return err
	})

	require.Await(t, "the request's arrival", arrived)

	patience, cancel := context.WithTimeout(t.Context(), hangs)
	defer cancel()

	err := server.Config.Shutdown(patience)

	plugIn()
	require.OK(t, require.Await(t, "the request", answered))

	return fmt.Sprint("the stop hangs: ", err != nil, ", effects: ", s.db.Effects(t), ", ", s.broker.Distinct("poison"), " poisoned")
}
