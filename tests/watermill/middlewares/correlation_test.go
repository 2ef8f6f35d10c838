package middlewares_test

import (
	"database/sql"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// correlated returns an order with a correlation id.
func correlated(id, correlation string) *message.Message {
	msg := newOrder(id)
	middleware.SetCorrelationID(correlation, msg)

	return msg
}

func oneReceipt() []*message.Message { return message.Messages{message.NewMessage("receipt", nil)} }

func TestCorrelationID(t *testing.T) {
	t.Parallel()

	t.Run("inside is stored with the outputs, which carry it when a redelivery publishes them", func(t *testing.T) {
		t.Parallel()

		s := newStation(t)
		w := s.work(nil)
		w.outs = oneReceipt

		published := new(running.Sink)
		published.FailNext(1, errors.New("the broker is away"))

		s.startPublishing(t, published, w, s.ib.Middleware, middleware.CorrelationID)
		s.publish(t, correlated("e1", "c1"))
		s.publish(t, newOrder("e1")) // publishes nothing

		w.requireRuns(t, 1)
		require.Equal(t, "calls of Publish", published.Calls(), 2)
		require.Equal(t, "published receipts", published.UUIDs(), []string{"receipt"})
		require.Equal(t, "correlation", middleware.MessageCorrelationID(published.Messages()[0]), "c1")
	})

	t.Run("inside reaches outputs that go through an outbox; outside comes too late for them", func(t *testing.T) {
		t.Parallel()

		for where, want := range map[string]string{"inside": "c1", "outside": ""} {
			s := newStation(t)
			s.ib = s.db.New(t, inbox.WithOutbox(func(tx *sql.Tx) (message.Publisher, error) {
				return outbox(tx, s.db.Table("effects")), nil
			}))
			w := s.work(nil)
			w.outs = oneReceipt

			middlewares := []message.HandlerMiddleware{s.ib.Middleware, middleware.CorrelationID}
			if where == "outside" {
				middlewares[0], middlewares[1] = middlewares[1], middlewares[0]
			}

			s.startPublishing(t, s.pubsub, w, middlewares...)
			s.publish(t, correlated("e1", "c1"))

			var got string

			query := "SELECT note FROM " + s.db.Table("effects") + " WHERE event = 'receipt'"
			require.OK(t, s.db.QueryRowContext(t.Context(), query).Scan(&got))
			require.Equal(t, "correlation, "+where, got, want)
		}
	})
}

// outbox returns a minimal publisher that writes to a table.
func outbox(tx *sql.Tx, table string) message.Publisher {
	return &running.Sink{Check: func(_ string, msg *message.Message) error {
		_, err := tx.ExecContext(msg.Context(), "INSERT INTO "+table+" (event, note) VALUES ($1, $2)", msg.UUID, middleware.MessageCorrelationID(msg))

		return err
	}}
}
