package poisonqueue_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var errNoLeader = errors.New("no leader")

// scripted is a publisher whose topic "audit" answers its n-th call as a function says.
type scripted struct {
	message.Publisher

	calls  atomic.Int64
	answer func(n int64) error
}

func (s *scripted) Publish(topic string, messages ...*message.Message) error {
	if topic == "audit" {
		return s.answer(s.calls.Add(1))
	}

	return s.Publisher.Publish(topic, messages...)
}

// failingCall returns an answer that fails only the call with this number.
func failingCall(number int64, err error) func(n int64) error {
	return func(n int64) error {
		if n == number {
			return err
		}

		return nil
	}
}

// withTenant changes the event's id in each call, and adds a tenant only to the outputs of a success.
func withTenant(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		msg.UUID = "acme/" + msg.UUID

		outputs, err := h(msg)
		for _, output := range outputs {
			output.Metadata["route"] += "billing;"
			if err == nil {
				output.Metadata.Set("tenant", "acme")
			}
		}

		return outputs, err
	}
}

// auditor is a service behind withTenant, whose handler publishes to "audit" and returns a receipt.
type auditor struct {
	db                 *testdb.DB
	orders             running.Broker
	receipts, poisoned func() []*message.Message
}

func startAuditor(t *testing.T, db *testdb.DB, answer func(n int64) error) auditor {
	t.Helper()

	s, topics, router := fixture.New(t, db), running.NewPubSub(t), running.NewRouter(t)
	a := auditor{db, running.NewBroker(), running.Collect(t, topics, "receipts"), running.Collect(t, topics, "poison")}

	events := fixture.NewPublisher(t, s.Inbox, "events", &scripted{Publisher: topics, answer: answer})

	poisonQueue, err := middleware.PoisonQueue(topics, "poison")
	require.OK(t, err)

	router.AddMiddleware(inbox.FailuresOnly(poisonQueue), withTenant, middleware.Retry{MaxRetries: 1}.Middleware, s.Inbox.Middleware)
	router.AddPlugin(s.Inbox.Plugin)
	router.AddHandler("billing", "orders", a.orders, "receipts", events, func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()
		err := errors.Join(s.Write(ctx, "charge"), events.Publish("audit", message.NewMessageWithContext(ctx, "entry", nil)))

		return []*message.Message{message.NewMessage("receipt", nil)}, err
	})
	running.Run(t, router)

	return a
}

func (a auditor) requireOneReceiptWithItsTenant(t *testing.T) {
	t.Helper()
	require.Eventually(t, "all outputs are published", func() bool { return len(a.receipts()) > 0 && a.db.Count(t, "inbox_outputs") == 0 })
	require.Equal(t, "receipts", len(a.receipts()), 1)
	require.Equal(t, "metadata", a.receipts()[0].Metadata, message.Metadata{"tenant": "acme", "route": "billing;"})
	a.db.RequireOnce(t, "charge")
}

func TestAHeldEvent(t *testing.T) {
	t.Parallel()

	const firstHeldCall = 3 // after both calls of Retry

	engines := []testdb.Engine{testdb.Default()}

	testdb.ForEach(t, engines, "returns its messages through the middlewares as a success", func(t *testing.T, db *testdb.DB) {
		a := startAuditor(t, db, func(n int64) error {
			if n < firstHeldCall {
				return errNoLeader
			}

			return nil
		})

		require.Equal(t, "acked", isAcked(t.Context(), t, a.orders, "1"), true)
		a.requireOneReceiptWithItsTenant(t)
	})

	testdb.ForEach(t, engines, "does so at an ack deadline too", func(t *testing.T, db *testdb.DB) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		a := startAuditor(t, db, func(n int64) error {
			if n > firstHeldCall {
				return nil
			}

			if n == firstHeldCall {
				cancel()
			}

			return errNoLeader
		})

		require.Equal(t, "acked", isAcked(ctx, t, a.orders, "1"), false)
		require.Eventually(t, "the receipt", func() bool { return len(a.receipts()) > 0 })
		require.Equal(t, "tenant", a.receipts()[0].Metadata.Get("tenant"), "acme")
		db.RequireOnce(t, "charge")
	})

	testdb.ForEach(t, engines, "is poisoned if the broker then refuses its message", func(t *testing.T, db *testdb.DB) {
		a := startAuditor(t, db, func(n int64) error {
			if n < firstHeldCall {
				return errNoLeader
			}

			return errors.New("nats: maximum payload exceeded")
		})

		require.Equal(t, "acked", isAcked(t.Context(), t, a.orders, "1"), false)
		require.Equal(t, "the redelivery is acked", isAcked(t.Context(), t, a.orders, "1"), true)
		require.Eventually(t, "the poisoned event", func() bool { return len(a.poisoned()) == 1 })
		db.RequireOnce(t, "charge")
	})
}
