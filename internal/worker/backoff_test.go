package worker

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

func TestBackoffOfRefusedMessagesGrowsWithTimeUntilASuccess(t *testing.T) {
	t.Parallel()

	s := &subscription{
		settings:   Settings{Lease: time.Minute, InitialBackoff: time.Second, MaxBackoff: time.Hour},
		workers:    new(Workers),
		life:       newLifetime(t.Context(), context.Background()),
		postponing: postponing{since: time.Now().Add(-time.Minute), last: time.Now()},
	}
	refused := completion{Outcome: queue.Postponed}

	if pause := s.backoff(refused); pause < 7*time.Second || pause > 16*time.Second {
		t.Errorf("the pause after a minute is %s", pause)
	}

	ticket := ordering.Unordered.Next()
	behind := message.NewMessage("e2", nil)
	d := s.newDelivery(ticket.NewContext(t.Context(), behind, nil), store.Event{}, behind.Copy(), attempt.Claim{Kind: attempt.Unstored})
	ticket.NackAfterPredecessor()
	s.conclude(d, true) // the router acks the copy

	if pause := s.backoff(refused); pause < 7*time.Second {
		t.Errorf("the pause after a message was refused behind one that had failed is %s", pause)
	}

	s.conclude(s.newLeasedDelivery(queue.Leased{}, wire.Stored{Message: message.NewMessage("e1", nil)}, time.Now()), true)

	if pause := s.backoff(refused); pause > time.Second {
		t.Errorf("the pause after a success is %s", pause)
	}
}
