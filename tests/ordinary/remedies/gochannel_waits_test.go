package remedies_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestTheWaitsOfABlockingGoChannel(t *testing.T) {
	t.Parallel()

	followInBothWirings(t, []remedy{{
		name:   "in an outage",
		page:   "docs/rare-cases.md",
		quotes: []string{"While the database is down, also with a poison queue. Every request that publishes then hangs, and so does a stop."},
		run:    requestInAnOutage,
		want:   "the stop hangs: true, effects: map[0:1], 0 poisoned",
	}, {
		name:   "behind a backlog",
		page:   "docs/rare-cases.md",
		quotes: []string{"a request waits for all earlier messages of its topic"},
		run:    requestBehindASlowMessage,
		want:   "the request has waited: true",
	}})
}

// requestInAnOutage stops the web server before the router, as the page says.
func requestInAnOutage(t *testing.T, s *shop) string {
	const blocks = true

	channel, events := s.openOnGoChannel(blocks)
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

	plugIn, answered := s.outage.unplug(), make(chan error, 1)

	go func() {
		response, err := server.Client().Get(server.URL)
		if err == nil {
			err = response.Body.Close()
		}

		answered <- err
	}()

	require.Await(t, "the request's arrival", arrived)

	patience, cancel := context.WithTimeout(t.Context(), hangs)
	defer cancel()

	err := server.Config.Shutdown(patience)

	plugIn()
	require.OK(t, require.Await(t, "the request", answered))

	return fmt.Sprint("the stop hangs: ", err != nil, ", effects: ", s.db.Effects(t), ", ", s.broker.distinct("poison"), " poisoned")
}

func requestBehindASlowMessage(t *testing.T, s *shop) string {
	const blocks = true

	var isSlowOneDone atomic.Bool

	started, overtaken := make(chan struct{}), make(chan struct{})

	channel, events := s.openOnGoChannel(blocks)
	s.router.AddConsumerHandler("billing", "orders", channel, func(msg *message.Message) error {
		if numberOf(msg) == 1 {
			close(started)

			select {
			case <-overtaken:
			case <-time.After(hangs):
			}

			isSlowOneDone.Store(true)
		}

		return nil
	})
	s.run()

	earlier := make(chan error, 1)

	go func() { earlier <- events.Publish("orders", newOrder(1)) }()

	require.Await(t, "the earlier message", started)
	require.OK(t, events.Publish("orders", newOrder(0)))

	hasWaited := isSlowOneDone.Load()

	close(overtaken)
	require.OK(t, require.Await(t, "the earlier request", earlier))

	return fmt.Sprint("the request has waited: ", hasWaited)
}
