package neighbours_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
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

// marker is a context value that lives as long as the inbox keeps an output.
type marker struct{ id string }

// CAP 935: messages piled up in memory.
func TestRefusedMessagesLeaveTheMemoryAndGoOutLater(t *testing.T) {
	t.Parallel()

	const events, size, mostKept = 32, 1 << 20, 20

	testdb.ForEachDialect(t, "under the README's wiring", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Resend", 300*time.Millisecond)

		ib := fixture.New(t, db).Inbox
		broker, orders := new(running.Sink), running.NewBroker()
		broker.FailWith(errors.New("the topic is not authorized"))

		publisher := fixture.NewPublisher(t, ib, "events", broker)

		poisonQueue, err := middleware.PoisonQueue(new(running.Recorder), "poison")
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

		broker.FailWith(nil)
		fixture.StartUpkeep(t, ib)
		require.Eventually(t, "nothing waits", func() bool { return fixture.CountWaiting(t, db) == 0 })

		sizes := make(map[string]int)
		for _, invoice := range broker.On("invoices") {
			sizes[invoice.UUID] = len(invoice.Payload)
		}

		for _, id := range ids {
			require.Equal(t, "the size of the invoice for "+id, sizes["for "+id], size)
		}
	})
}
