//go:build vitess

package vitess_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// hesitant is a publisher that refuses each UUID once, and counts the UUIDs that it has accepted.
type hesitant struct {
	mu       sync.Mutex
	accepted map[string]bool
}

func (h *hesitant) Publish(_ string, messages ...*message.Message) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	_, seen := h.accepted[messages[0].UUID]
	if h.accepted[messages[0].UUID] = seen; !seen {
		return errDeclined
	}

	return nil
}

func (*hesitant) Close() error { return nil }

func (h *hesitant) require(t *testing.T, want int) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()

	require.Equal(t, "UUIDs", len(h.accepted), want)

	for uuid, accepted := range h.accepted {
		require.Equal(t, uuid+" is published", accepted, true)
	}
}

func TestKeptMessagesArePublishedAgainFromTheirShard(t *testing.T) {
	t.Parallel()

	const events = 8

	s, broker := newService(t, shop, "integer"), &hesitant{accepted: make(map[string]bool)}
	publisher, err := s.ib.Publisher("events", broker)
	require.OK(t, err)

	chargeAndPublish := func(msg *message.Message) ([]*message.Message, error) {
		_, err := s.charge(msg)

		return nil, errors.Join(err, publisher.Publish("paid", message.NewMessageWithContext(msg.Context(), watermill.NewUUID(), nil)))
	}
	handler, stored := s.ib.Middleware(chargeAndPublish), s.consume(t, "stored", chargeAndPublish)

	for i := range events {
		msg := order(fmt.Sprint("direct", i), fmt.Sprint(i))

		_, err := handler(msg.Copy())
		require.ErrorIs(t, err, errDeclined)
		_, err = handler(msg)
		require.OK(t, err)

		stored.Deliver(t, order(fmt.Sprint("stored", i), fmt.Sprint(i)))
	}

	s.awaitIdle(t)
	s.requireOnce(t, 2*events)
	broker.require(t, 2*events)
}
