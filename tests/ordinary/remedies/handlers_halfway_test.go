package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

func TestHandlersThatFailHalfway(t *testing.T) {
	t.Parallel()

	const declined = "map[declined:1], 0 tickets"

	followInBothWirings(t, []remedy{{
		name:     "declining a booking",
		sections: []string{"docs/handlers.md#when-a-handler-fails"},
		run:      declineUnderTheMiddleware,
		problem:  "map[declined:1 seat:1], 1 tickets",
		want:     declined,
	}})

	follow(t, []remedy{{
		name:     "declining a booking under Subscriber",
		sections: []string{"docs/handlers.md#record-a-failure-and-go-on"},
		run:      declineUnderSubscriber,
		problem:  "map[declined:1 seat:1], 1 tickets",
		want:     declined,
	}})
}

// bookHalf books a seat, sends its ticket, and then finds the hotel sold out.
func (s *shop) bookHalf(ctx context.Context) error {
	book := func(ctx context.Context) error {
		ticket := message.NewMessageWithContext(ctx, watermill.NewULID(), nil)

		return errors.Join(s.write(ctx, "seat"), s.events.Publish("tickets", ticket), errSoldOut)
	}
	decline := func(ctx context.Context) error { return s.write(ctx, "declined") }

	if s.follows {
		return bookOrDecline(ctx, book, decline)
	}

	_ = book(ctx)

	return decline(ctx)
}

func (s *shop) bookings() string {
	return fmt.Sprint(s.db.Effects(s.t), ", ", s.broker.Distinct("tickets"), " tickets")
}

func declineUnderTheMiddleware(_ *testing.T, s *shop) string {
	order := newOrder(0)

	s.open()
	s.start(func(msg *message.Message) error {
		defer msg.Ack()

		return s.bookHalf(msg.Context())
	})
	s.deliver(order)
	s.deliver(order)

	return s.bookings()
}

func declineUnderSubscriber(t *testing.T, s *shop) string {
	s.open()
	s.middlewares = []message.HandlerMiddleware{inbox.RecordErrors}
	stop := s.startStoredBilling(func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.bookHalf(msg.Context()) })
	})
	s.deliver(newOrder(0))
	s.db.AwaitEmptyQueue(t)
	stop()

	return s.bookings()
}
