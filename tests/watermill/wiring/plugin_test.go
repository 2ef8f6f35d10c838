package wiring_test

import (
	"context"
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// plugged is a service whose routers have the plugin.
type plugged struct{ *fixture.Service }

func withPlugin(t *testing.T, sentence string, test func(t *testing.T, s plugged), opts ...inbox.Option) {
	t.Helper()
	testdb.ForEach(t, []testdb.Engine{testdb.Default()}, sentence, func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Heartbeat", 50*time.Millisecond)
		db.SetDuration(t, "Forget", time.Hour)
		db.SetDuration(t, "Resign", require.Patience)

		s := plugged{fixture.New(t, db, opts...)}
		test(t, s)
		s.Log.RequireWarnings(t)
	})
}

func (s plugged) newRouter(t *testing.T, quietHandlers ...string) *message.Router {
	t.Helper()

	router := running.NewRouter(t)
	router.AddPlugin(s.Inbox.Plugin)
	router.AddMiddleware(s.Inbox.Middleware)

	for _, name := range quietHandlers {
		router.AddConsumerHandler(name, name, running.NewBroker(), doNothing)
	}

	return router
}

func doNothing(*message.Message) error { return nil }

// awaitReady waits until exactly these consumers are known, each with its number of ready processes.
func (s plugged) awaitReady(t *testing.T, want map[string]int) {
	t.Helper()
	require.Eventually(t, "the consumers", func() bool {
		health, err := s.Inbox.Health(t.Context(), 0)
		require.OK(t, err)

		got := make(map[string]int)
		for _, c := range health.Consumers {
			got[c.Consumer] = c.Ready
		}

		return maps.Equal(got, want)
	})
}

func (s plugged) processStates(t *testing.T) (states []string) {
	t.Helper()

	processes, err := s.Inbox.Processes(t.Context())
	require.OK(t, err)

	for _, p := range processes {
		states = append(states, string(p.State))
	}

	return states
}

var errNoQueue = errors.New("the queue does not exist")

// closeSignal is a publisher that only tells when it is closed.
type closeSignal chan struct{}

func (closeSignal) Publish(string, ...*message.Message) error { return nil }

func (c closeSignal) Close() error {
	close(c)

	return nil
}

func TestPlugin(t *testing.T) {
	t.Parallel()

	withPlugin(t, "names the handlers of several routers, except excluded handlers, and ends with the last router", func(t *testing.T, s plugged) {
		stopBilling, stopMailer := running.Run(t, s.newRouter(t, "billing", "cache")), running.Run(t, s.newRouter(t, "mailer"))
		s.awaitReady(t, map[string]int{"billing": 1, "mailer": 1})

		stopBilling()
		s.awaitReady(t, map[string]int{"billing": 0, "mailer": 1})

		stopMailer()
		require.Equal(t, "processes", s.processStates(t), []string{"stopped"})
	}, inbox.WithoutHandlers("cache"))

	withPlugin(t, "follows handlers that are added and stopped later", func(t *testing.T, s plugged) {
		router, orders := s.newRouter(t, "quiet"), running.NewBroker()
		billing := router.AddConsumerHandler("billing", "orders", orders, doNothing)
		running.Run(t, router)
		orders.DeliverIDs(t, "e1")

		late := router.AddConsumerHandler("late", "refunds", running.NewBroker(), doNothing)
		require.OK(t, router.RunHandlers(t.Context()))
		s.awaitReady(t, map[string]int{"quiet": 1, "billing": 1, "late": 1})

		late.Stop()
		billing.Stop()
		s.awaitReady(t, map[string]int{"quiet": 1, "billing": 0, "late": 0})
	})

	withPlugin(t, "does not list a handler without the middleware", func(t *testing.T, s plugged) {
		router, orders := running.NewRouter(t), running.NewBroker()
		router.AddPlugin(s.Inbox.Plugin)
		router.AddConsumerHandler("forwarder", "outbox", running.NewBroker(), doNothing)
		router.AddConsumerHandler("billing", "orders", orders, doNothing).AddMiddleware(s.Inbox.Middleware)
		running.Run(t, router)

		require.Eventually(t, "a heartbeat", func() bool { return len(s.processStates(t)) > 0 })
		orders.DeliverIDs(t, "e1")
		s.awaitReady(t, map[string]int{"billing": 1})
	})

	withPlugin(t, "leaves the names to WithConsumer", func(t *testing.T, s plugged) {
		router, orders := s.newRouter(t, "quiet"), running.NewBroker()
		router.AddConsumerHandler("handler", "orders", orders, doNothing)
		running.Run(t, router)

		orders.DeliverIDs(t, "e1")
		s.awaitReady(t, map[string]int{"billing": 1})
	}, fixture.Consumer("billing"))

	withPlugin(t, "records a message that is still running at the shutdown, also beside Run", func(t *testing.T, s plugged) {
		fixture.StartUpkeep(t, s.Inbox)

		router, orders, began := s.newRouter(t), running.NewBroker(), make(chan struct{})
		invoices := new(running.Recorder)

		router.AddHandler("billing", "orders", orders, "invoices", invoices, func(*message.Message) ([]*message.Message, error) {
			close(began)
			<-orders // which the shutdown closes

			return []*message.Message{message.NewMessage("invoice", nil)}, nil
		})

		stop := running.Run(t, router)
		orders <- message.NewMessage("e1", nil)
		require.Await(t, "the handler", began)
		stop()

		require.Equal(t, "messages", invoices.UUIDs(), []string{"invoice"})
		require.Equal(t, "saved outputs", s.Count(t, "inbox_outputs"), 0)
	})

	// TestMain checks that no goroutine remains.
	withPlugin(t, "does no work for a router that fails to start", func(t *testing.T, s plugged) {
		router := s.newRouter(t, "billing")
		router.AddPlugin(func(*message.Router) error { return errNoQueue })
		require.ErrorIs(t, router.Run(t.Context()), errNoQueue)

		withoutQueue := func(context.Context, string) (<-chan *message.Message, error) { return nil, errNoQueue }
		orders := &struct{ message.Subscriber }{running.SubscriberFunc(withoutQueue)}
		router = s.newRouter(t, "billing", "mailer", "audit")
		router.AddConsumerHandler("broken", "orders", orders, doNothing)
		require.ErrorIs(t, router.Run(t.Context()), errNoQueue)
		require.Equal(t, "processes", len(s.processStates(t)), 0)

		// Watermill keeps a goroutine until every handler has run.
		orders.Subscriber = running.NewBroker()
		require.OK(t, router.RunHandlers(t.Context()))
	})

	testdb.ForEach(t, []testdb.Engine{testdb.Default()}, "lets a router stop while its handler hangs, and still records it", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Forget", time.Hour)
		db.SetDuration(t, "Resign", time.Millisecond)

		s, orders, closed := plugged{fixture.New(t, db)}, running.NewBroker(), make(closeSignal)
		events, err := s.Inbox.Publisher("events", new(running.Recorder))
		require.OK(t, err)

		router, began := s.newRouter(t), make(chan struct{})
		router.AddHandler("billing", "orders", orders, "invoices", closed, func(msg *message.Message) ([]*message.Message, error) {
			close(began)
			<-closed

			return nil, events.Publish("paid", message.NewMessageWithContext(msg.Context(), "invoice", nil))
		})

		stop := running.Run(t, router)
		orders <- message.NewMessage("e1", nil)
		require.Await(t, "the handler", began)
		stop()

		require.Equal(t, "events and saved outputs", []int{s.Count(t, "inbox"), s.Count(t, "inbox_outputs")}, []int{1, 0})
	})

	testdb.ForEachDialect(t, "fails the router if the tables do not exist", func(t *testing.T, db *testdb.DB) {
		router := running.NewRouter(t)
		router.AddPlugin(db.NewUnmigrated(t).Plugin)
		require.ErrorIs(t, router.Run(t.Context()), inbox.ErrNotMigrated)
	})
}
