//go:build vitess

package vitess_test

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestFailedMessageHoldsItsKeyOnItsShard(t *testing.T) {
	t.Parallel()

	for _, keyType := range []string{"integer", "text"} {
		var repaired atomic.Bool

		s := newService(t, shop, keyType)
		broker := s.consume(t, "billing", func(msg *message.Message) ([]*message.Message, error) {
			if msg.UUID == "e0" && !repaired.Load() {
				return nil, errDeclined
			}

			return s.charge(msg)
		}, inbox.WithStoreOnFailure(), inbox.WithOrderingKey(customerOf), inbox.WithMaxAttempts(100_000))

		for n := range 6 {
			broker.Deliver(t, order(fmt.Sprint("e", n), []int{lowCustomer, highCustomer}[n%2]))
		}

		require.Equal(t, "charges of the other customer", s.count(t, s.charges), 3)
		require.Equal(t, "stored messages", s.count(t, s.table+"_payloads"), 3)

		repaired.Store(true)
		s.awaitIdle(t)

		broker.Deliver(t, order("e6", lowCustomer))
		s.requireOnce(t, 7) // at the time of the ack, so the key is direct again
		s.requireInOrder(t, "e")
	}
}
