package batching_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAbandonedHandlerDoesNotHoldUpItsOrderingKey(t *testing.T) {
	t.Parallel()

	const timeout = 3 * time.Second // the whole line has to arrive within it, also on a busy machine

	testdb.ForEachDialect(t, "its successors return to the subscriber", func(t *testing.T, db *testdb.DB) {
		var (
			ib, router = db.New(t, inbox.WithBatching(64), inbox.WithLogger(running.Log(t))), message.NewDefaultRouter(nil)
			broker     = running.NewBroker()
			release    = make(chan struct{})
			hung       atomic.Bool
		)

		_, err := ib.AddConsumerHandler(router, "billing", "orders", broker, func(*message.Message) error {
			if !hung.Swap(true) {
				<-release
			}

			return nil
		}, inbox.WithHandlerTimeout(timeout), inbox.WithBackoff(time.Hour, time.Hour))
		require.OK(t, err)
		running.Run(t, router)

		defer close(release)

		var line []*message.Message

		for ticket, i := ordering.Unordered, 0; i < 8; i++ {
			msg, next := message.NewMessage(fmt.Sprint("e", i), nil), make(chan struct{})
			ticket = ticket.Next()
			msg.SetContext(ticket.NewContext(t.Context(), msg, func() { close(next) }))
			line = append(line, msg)

			broker <- msg

			require.Await(t, "the inbox to take "+msg.UUID, next)
		}

		require.Await(t, "the ack of the stored message", line[0].Acked())

		for _, msg := range line[1:] {
			require.Await(t, "the nack of "+msg.UUID, msg.Nacked())
		}
	})
}
