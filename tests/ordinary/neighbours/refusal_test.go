package neighbours_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// invoices is a broker that refuses the topic "invoices" until it is open.
type invoices struct {
	isOpen atomic.Bool
	sizes  sync.Map // of the accepted payloads, by UUID
}

func (b *invoices) Publish(topic string, messages ...*message.Message) error {
	switch {
	case topic != "invoices":
	case b.isOpen.Load():
		b.sizes.Store(messages[0].UUID, len(messages[0].Payload))
	default:
		return errors.New("the topic is not authorized")
	}

	return nil
}

func (*invoices) Close() error { return nil }

// marker is a context value that lives as long as the inbox keeps an output.
type marker struct{ id string }

// CAP 935: messages piled up in memory.
func TestRefusedMessagesLeaveTheMemoryAndGoOutLater(t *testing.T) {
	t.Parallel()

	const events, size, mostKept = 32, 1 << 20, 20

	testdb.ForEachDialect(t, "under the README's wiring", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Resend", 300*time.Millisecond)

		ib := fixture.New(t, db).Inbox
		broker, orders := new(invoices), running.NewBroker()

		publisher, err := ib.Publisher("events", broker)
		require.OK(t, err)

		poisonQueue, err := middleware.PoisonQueue(broker, "poison")
		require.OK(t, err)

		var markers []weak.Pointer[marker]

		router := running.NewRouter(t)
		router.AddMiddleware(inbox.FailuresOnly(poisonQueue), middleware.Retry{MaxRetries: 1}.Middleware, ib.Middleware)
		router.AddConsumerHandler("billing", "orders", orders, func(msg *message.Message) error {
			m := &marker{msg.UUID}
			markers = append(markers, weak.Make(m))
			ctx := context.WithValue(msg.Context(), marker{}, m)

			return publisher.Publish("invoices", message.NewMessageWithContext(ctx, "for "+m.id, make([]byte, size)))
		})
		running.Run(t, router)

		ids := running.Numbered("order%d", events)
		for _, id := range ids {
			orders.DeliverIDs(t, id)
		}

		require.Eventually(t, "the oldest outputs are freed", func() bool {
			runtime.GC()

			return !slices.ContainsFunc(markers[:events-mostKept], func(m weak.Pointer[marker]) bool { return m.Value() != nil })
		})

		for _, row := range db.WaitingOutputs(t)[:events-mostKept] {
			require.ErrorNames(t, errors.New(row.LastError), "not authorized")
		}

		broker.isOpen.Store(true)
		fixture.StartUpkeep(t, ib)
		require.Eventually(t, "nothing waits", func() bool { return fixture.CountWaiting(t, db) == 0 })

		for _, id := range ids {
			got, _ := broker.sizes.Load("for " + id)
			require.Equal(t, "the size of the invoice for "+id, got, size)
		}
	})
}
