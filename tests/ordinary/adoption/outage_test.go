package adoption_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestReadmeDiffPoisonsNothingDuringAnOutage(t *testing.T) {
	t.Parallel()

	_, middlewares := withPoisonQueue.call(t)
	require.Equal(t, "the guide shows where Timeout belongs", slices.Contains(middlewares, "timeout"), true)
	requireNothingPoisoned(t, middlewares, 0)
}

// This is the replacement for Timeout in docs/dead-letters.md.
func TestHandlerTimeoutPoisonsNothingDuringAnOutage(t *testing.T) {
	t.Parallel()
	requireNothingPoisoned(t, []string{"poisonQueue", "retry.Middleware", "ib.Middleware"}, 3*time.Second)
}

// The outage begins in a handler, and lasts until a second router, which has Timeout in front of the inbox, has poisoned
// every event. It therefore outlasts the timeout. It then continues for handlerTimeout.
func requireNothingPoisoned(t *testing.T, middlewares []string, handlerTimeout time.Duration) {
	t.Helper()

	if !servers.Included(t, "postgres") {
		return
	}

	direct := testdb.OpenWithEffects(t, testdb.PQ)
	db, line := direct.ThroughWire(t)
	ib := db.New(t, inbox.WithLogger(fixture.NewLog()))
	events := running.Numbered("e%d", 10)

	var first sync.Once

	unplugged := make(chan func(), 1)
	handle := func(msg *message.Message) error {
		ctx := context.WithoutCancel(msg.Context()) // a slow machine must not fail the later calls

		first.Do(func() {
			unplugged <- line.Unplug()

			if handlerTimeout == 0 { // a handler that uses up that limit by itself has failed
				ctx = msg.Context()
				<-ctx.Done()
			}
		})

		return direct.WriteEffect(ctx, ib.DB(), msg.UUID)
	}

	poisoned := deliverThrough(t, ib, middlewares, handle, events, handlerTimeout)
	plugIn := require.Await(t, "the outage", unplugged)

	inFront := deliverThrough(t, ib, []string{"poisonQueue", "retry.Middleware", "timeout", "ib.Middleware"}, handle, events, 0)
	require.Eventually(t, "Timeout in front has poisoned every event", func() bool { return len(inFront()) == len(events) })
	time.Sleep(handlerTimeout)
	plugIn()

	require.Eventually(t, "each event is handled or poisoned", func() bool { return direct.Count(t, "effects")+len(poisoned()) >= len(events) })
	require.Equal(t, "poisoned events", len(poisoned()), 0)
	direct.RequireOnce(t, events...)
}

// deliverThrough starts a router with the named middlewares, and publishes the events to it. With a handlerTimeout, the
// handler is added through the inbox.
func deliverThrough(t *testing.T, ib *inbox.Inbox, names []string, handle message.NoPublishHandlerFunc, events []string,
	handlerTimeout time.Duration,
) (poisoned func() []*message.Message) {
	t.Helper()

	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	poisoned = running.Collect(t, broker, "poison")

	poisonQueue, err := middleware.PoisonQueue(broker, "poison")
	require.OK(t, err)

	middlewares := map[string]message.HandlerMiddleware{
		"poisonQueue":                     poisonQueue,
		"inbox.FailuresOnly(poisonQueue)": inbox.FailuresOnly(poisonQueue),
		"retry.Middleware":                middleware.Retry{MaxRetries: 3, InitialInterval: time.Millisecond}.Middleware,
		"ib.Middleware":                   ib.Middleware,
		"timeout":                         middleware.Timeout(100 * time.Millisecond),
	}

	router := message.NewDefaultRouter(nil)
	for _, name := range names {
		router.AddMiddleware(middlewares[name])
	}

	if handlerTimeout == 0 {
		router.AddConsumerHandler("billing", "orders", broker, handle)
	} else {
		_, err = ib.AddConsumerHandler(router, "billing", "orders", broker, handle, inbox.WithHandlerTimeout(handlerTimeout))
		require.OK(t, err)
	}

	running.Run(t, router)

	for _, id := range events {
		require.OK(t, broker.Publish("orders", message.NewMessage(id, nil)))
	}

	return poisoned
}
